-- Returns unique keys that have expired, without locks. Scans a range of `taken`.
SELECT CAST(queue AS BINARY) AS scope, unique_key AS name FROM {prefix}_unique_keys FORCE INDEX (taken)
WHERE queue = {queue} AND taken_until <= {now} ORDER BY queue, taken_until LIMIT {limit};
