-- Deletes jobs with their unique keys, and returns their ids. Leaves those that are running, locked or stored twice.
WITH single AS MATERIALIZED (
    -- IS TRUE keeps the planner from reading the queue, which outdated statistics may show as empty.
    SELECT min(seq) AS seq FROM goqueue_jobs WHERE id = ANY ($2::text[]::uuid[]) AND (queue = $1) IS TRUE
    GROUP BY id HAVING count(*) = 1
), removed AS (
    DELETE FROM goqueue_jobs WHERE seq = ANY (ARRAY(
        SELECT seq FROM goqueue_jobs
        WHERE seq = ANY (ARRAY(TABLE single)) AND (token IS NULL OR visible_after <= statement_timestamp())
        FOR UPDATE SKIP LOCKED
    ))
    RETURNING queue, unique_key, id
), {free_holds}
SELECT id::text FROM removed
