-- Returns whether a job has a place in its group, if it has asked for one, and the id of another job that has its
-- ordering key.
SELECT right(group_key, 1) = '+' AS has_place, (
    SELECT id::text FROM goqueue_jobs AS other WHERE other.seq = nullif({first_of_key}, job.seq)
) AS behind
-- IS TRUE keeps the planner from reading the queue, which outdated statistics may show as empty.
FROM goqueue_jobs AS job WHERE id = $2::text::uuid AND (queue = $1) IS TRUE
LIMIT 1
