-- Returns the taken unique keys with their jobs, if those are live. Uses the primary key and `by_id`, and takes no locks.
-- `waits` is whether a transaction has to pin the job. One that a worker has just postponed counts as running, since overlapping
-- transactions would otherwise keep it from ever starting. `token` only exceeds `attempt` after a release or a restart.
-- `keys`: (queue = 'queue' AND unique_key IN (x'key', …)) OR …; `all`: 0 for only the queues that have had a priority.
SELECT taken.queue, taken.unique_key, taken.id, job.seq, IF(job.leased = 0, LEFT(job.body, 11), NULL) AS route,
    IF(job.leased = 0, job.token <= job.attempt OR job.visible_after > {now} + 2000, job.visible_after <= {now}) IS TRUE AS waits
FROM (
    SELECT queue, unique_key, id FROM {prefix}_unique_keys held FORCE INDEX (PRIMARY)
    WHERE ({keys}) AND taken_until > {now}
        AND ({all} OR (SELECT 1 FROM {prefix}_records noted WHERE noted.kind = 'priorities' AND noted.id = held.queue))
) taken LEFT JOIN {prefix}_jobs job ON job.id = taken.id AND job.queue = taken.queue;
