-- Rolls back to the savepoint. Locks taken before it are kept.
ROLLBACK TO SAVEPOINT goqueue_append;
