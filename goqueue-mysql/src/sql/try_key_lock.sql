-- Takes one of the locks for keys with `unique_until_started` and returns its number, unless another transaction has it.
-- Uses the primary key. With a list of numbers, the server might scan and lock all of them. No queue has the name `*`.
SELECT CAST(bucket AS CHAR) AS value FROM {prefix}_group_locks WHERE queue = '*' AND bucket = 0 + {bucket} LIMIT 1 FOR UPDATE SKIP LOCKED;
