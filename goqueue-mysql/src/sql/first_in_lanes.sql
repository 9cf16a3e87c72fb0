-- Returns the first job of an ordering key, or no row. Reads one entry of the primary key. For several
-- keys, these are joined by UNION ALL: with GROUP BY, servers may read all jobs of the keys.
(SELECT queue, ordering_key, seq FROM {prefix}_lane_jobs
WHERE queue = {queue} AND ordering_key = {key} ORDER BY seq LIMIT 1)
