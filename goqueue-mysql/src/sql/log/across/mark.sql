-- Sets a savepoint.
SAVEPOINT goqueue_append;
