-- Returns whether a job is blocked, whether it has joined its group, and the id of the job whose turn it is with its
-- ordering key. Finds the job as find_job.sql does, and uses primary keys for the rest.
SELECT visible_after >= {held_from} AS is_blocked,
    (SELECT COUNT(*) FROM {prefix}_group_jobs joined WHERE joined.seq = job.seq) AS has_joined,
    (
        SELECT head.id FROM {prefix}_lanes lane JOIN {prefix}_jobs head ON head.seq = lane.seq
        WHERE lane.queue = job.queue AND lane.ordering_key = job.ordering_key
    ) AS id
FROM {prefix}_jobs job
WHERE seq = (SELECT MIN(seq) FROM {prefix}_jobs WHERE id = {id} AND queue = {queue});
