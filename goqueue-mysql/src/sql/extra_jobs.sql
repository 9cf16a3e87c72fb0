-- Returns the waiting extra jobs among the first of an ordering key, as `holder_jobs.sql` returns the holder of their unique key.
-- Uses the primary keys, and takes no locks.
SELECT job.queue, {unique_key} AS unique_key, job.id, job.seq, LEFT(job.body, 11) AS route FROM (
    SELECT seq FROM {prefix}_lane_jobs FORCE INDEX (PRIMARY) WHERE queue = {queue} AND ordering_key = {key}
    ORDER BY queue, ordering_key, seq LIMIT 1000
) place STRAIGHT_JOIN {prefix}_jobs job FORCE INDEX (PRIMARY) ON job.seq = place.seq
WHERE job.leased = 0 AND RIGHT(job.body, 17) = ',"is_extra":true}}';
