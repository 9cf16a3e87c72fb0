-- Counts up to `limit` free jobs and as many blocked ones. Reads ranges of `ready`, and the primary key of the groups.
-- `ids`: the held groups, each as , x'id'.
SELECT * FROM (
    SELECT COUNT(*) AS free, COUNT(CASE WHEN {has_holds} THEN (
        SELECT 1 FROM {prefix}_group_jobs joined WHERE joined.seq = job.seq AND group_id IN (x''{ids})
    ) END) AS held
    FROM (
        SELECT seq FROM {prefix}_jobs FORCE INDEX (ready)
        WHERE queue = {queue} AND visible_after <= {now}
        ORDER BY queue, visible_after LIMIT {limit}
    ) job
) free_jobs, (
    SELECT COUNT(*) AS blocked,
        COUNT((SELECT 1 FROM {prefix}_group_jobs joined WHERE joined.seq = job.seq)) AS by_group
    FROM (
        SELECT seq FROM {prefix}_jobs FORCE INDEX (ready)
        WHERE queue = {queue} AND visible_after BETWEEN {held_from} AND {held} + {now}
        ORDER BY queue, visible_after LIMIT {limit}
    ) job
) blocked_jobs;
