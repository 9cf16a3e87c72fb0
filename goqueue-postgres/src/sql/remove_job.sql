-- Deletes a job with its unique key, unless it is running or locked. Returns its body, null if it stays, or no
-- row if there is no such job. Waiting for a transaction that has pinned the job would occupy a connection.
WITH copies AS MATERIALIZED (
    -- IS TRUE keeps the planner from reading the queue, which outdated statistics may show as empty.
    SELECT seq FROM goqueue_jobs WHERE id = $2::text::uuid AND (queue = $1) IS TRUE
), found AS MATERIALIZED (
    SELECT seq, visible_after > statement_timestamp() AND token IS NOT NULL AS is_running
    FROM goqueue_jobs WHERE seq = ANY (ARRAY(TABLE copies))
    FOR UPDATE SKIP LOCKED
), state AS MATERIALIZED (
    SELECT bool_or(is_running) AS is_running, count(*) < (SELECT count(*) FROM copies) AS is_locked FROM found
), removed AS (
    DELETE FROM goqueue_jobs
    WHERE seq = ANY (ARRAY(SELECT seq FROM found)) AND NOT (SELECT is_running OR is_locked FROM state)
    RETURNING queue, id, unique_key, body
), {free_holds}
SELECT (SELECT body FROM removed LIMIT 1) AS body, is_locked FROM copies, state
