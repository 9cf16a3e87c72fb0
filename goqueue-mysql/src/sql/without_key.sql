-- Returns the jobs of an ordering key that were enqueued with a unique key, and do not hold it. A job that was moved from another backend may hold the
-- key by which that move recognizes it. Uses the primary keys.
SELECT job.id, job.body FROM {prefix}_lane_jobs place FORCE INDEX (PRIMARY)
STRAIGHT_JOIN {prefix}_jobs job FORCE INDEX (PRIMARY) ON job.seq = place.seq
WHERE place.queue = {queue} AND place.ordering_key = {key}
    AND (job.unique_key IS NULL OR job.unique_key LIKE 'goqueue.moved:%') AND INSTR(job.body, '"unique_key":') > 0;
