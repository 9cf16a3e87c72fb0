-- Returns the current or last holder of a unique key, without locks. Uses the primary key.
SELECT id, taken_until > {now} AS taken FROM {prefix}_unique_keys FORCE INDEX (PRIMARY)
WHERE queue = {queue} AND unique_key = {key};
