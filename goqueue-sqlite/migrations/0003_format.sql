-- The version of these tables, and the oldest version whose programs can use them. Each migration
-- creates this view again. Unlike a row, it is part of a dump without data.
--
-- Programs of version 2 refuse a higher number in `goqueue_schema`, so that table now holds
-- `oldest_reader`. A migration that only adds something changes neither.
CREATE VIEW goqueue_format AS SELECT 3 AS version, 2 AS oldest_reader;

-- An id of another length, written by hand, fails every statement that returns its row.
INSERT INTO goqueue_dead_letters
    (queue, id, reason, attempts, died_at, ordering_key, unique_key, error, body)
SELECT
    queue, randomblob(16), 'undecodable', attempt, strftime('%s') * 1000000, ordering_key, unique_key,
    'invalid id: expected 16 bytes, got ' || quote(id), body
FROM goqueue_jobs WHERE length(id) <> 16;

DELETE FROM goqueue_jobs WHERE length(id) <> 16;
UPDATE goqueue_dead_letters SET id = randomblob(16) WHERE length(id) <> 16;
UPDATE goqueue_held_keys SET id = randomblob(16) WHERE length(id) <> 16;

CREATE TRIGGER goqueue_jobs_insert_id BEFORE INSERT ON goqueue_jobs
WHEN typeof(new.id) <> 'blob' OR length(new.id) <> 16
BEGIN SELECT RAISE(ABORT, 'invalid id: expected a UUID as a blob of 16 bytes'); END;

CREATE TRIGGER goqueue_jobs_update_id BEFORE UPDATE OF id ON goqueue_jobs
WHEN typeof(new.id) <> 'blob' OR length(new.id) <> 16
BEGIN SELECT RAISE(ABORT, 'invalid id: expected a UUID as a blob of 16 bytes'); END;

CREATE TRIGGER goqueue_dead_letters_insert_id BEFORE INSERT ON goqueue_dead_letters
WHEN typeof(new.id) <> 'blob' OR length(new.id) <> 16
BEGIN SELECT RAISE(ABORT, 'invalid id: expected a UUID as a blob of 16 bytes'); END;

CREATE TRIGGER goqueue_dead_letters_update_id BEFORE UPDATE OF id ON goqueue_dead_letters
WHEN typeof(new.id) <> 'blob' OR length(new.id) <> 16
BEGIN SELECT RAISE(ABORT, 'invalid id: expected a UUID as a blob of 16 bytes'); END;

CREATE TRIGGER goqueue_held_keys_insert_id BEFORE INSERT ON goqueue_held_keys
WHEN typeof(new.id) <> 'blob' OR length(new.id) <> 16
BEGIN SELECT RAISE(ABORT, 'invalid id: expected a UUID as a blob of 16 bytes'); END;

CREATE TRIGGER goqueue_held_keys_update_id BEFORE UPDATE OF id ON goqueue_held_keys
WHEN typeof(new.id) <> 'blob' OR length(new.id) <> 16
BEGIN SELECT RAISE(ABORT, 'invalid id: expected a UUID as a blob of 16 bytes'); END;
