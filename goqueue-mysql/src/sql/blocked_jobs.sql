-- Returns the small jobs among the first of an ordering key that were never claimed, and hold no unique key. Uses the primary keys.
SELECT job.body FROM (
    SELECT seq FROM {prefix}_lane_jobs FORCE INDEX (PRIMARY) WHERE queue = {queue} AND ordering_key = {key}
    ORDER BY queue, ordering_key, seq LIMIT {limit}
) place STRAIGHT_JOIN {prefix}_jobs job FORCE INDEX (PRIMARY) ON job.seq = place.seq
WHERE job.token = 0 AND job.unique_key IS NULL AND LENGTH(job.body) <= 65536;
