-- Returns a row if the locks of `try_key_lock.sql` exist. Uses the primary key.
SELECT 1 FROM {prefix}_group_locks WHERE queue = '*' AND bucket = 255;
