-- Builds the index of ids while the table is in use. It begins with the queue, so that no statement that
-- ends a lease can use it instead of the primary key.
ALTER TABLE {prefix}_jobs ADD INDEX by_id (queue, id), ALGORITHM = INPLACE, LOCK = NONE;
