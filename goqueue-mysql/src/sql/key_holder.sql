-- Returns the job that has a unique key. Uses the primary key.
SELECT id FROM {prefix}_unique_keys FORCE INDEX (PRIMARY)
WHERE queue = {queue} AND unique_key = {key} AND taken_until > {now};
