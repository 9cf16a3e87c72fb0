-- Returns the first job of each ordering key that has a row, or NULL. Reads one entry of the primary key
-- per key: with GROUP BY, servers may read all jobs of the keys.
-- `lanes`: (queue = 'queue' AND ordering_key IN (x'key', …)) OR …
SELECT queue, ordering_key, (
    SELECT job.seq FROM {prefix}_lane_jobs job FORCE INDEX (PRIMARY)
    WHERE job.queue = lane.queue AND job.ordering_key = lane.ordering_key
    ORDER BY job.queue, job.ordering_key, job.seq LIMIT 1
) AS seq
FROM {prefix}_lanes lane FORCE INDEX (PRIMARY) WHERE {lanes};
