-- Returns 255 if the locks of `try_key_lock.sql` exist. Uses the primary key. No transaction takes this row as its lock.
-- A read without a lock would begin the snapshot of the caller's transaction.
SELECT CAST(bucket AS CHAR) AS value FROM {prefix}_group_locks WHERE queue = '*' AND bucket = 255 LIMIT 1 LOCK IN SHARE MODE;
