-- Returns records that have expired, without locks. Scans a range of `expired`.
SELECT CAST(kind AS BINARY) AS scope, CAST(id AS BINARY) AS name FROM {prefix}_records FORCE INDEX (expired)
WHERE expires_at <= {now} ORDER BY expires_at LIMIT {limit};
