-- Returns a job. If it was stored twice, the running one.
SELECT id::text, state, attempt, last_error, body, CASE
    WHEN state <> 'ready' THEN extract(epoch FROM visible_after - statement_timestamp())::float8
END AS due_in
FROM (
    SELECT *, CASE
        WHEN visible_after <= statement_timestamp() OR visible_after = 'infinity' THEN 'ready'
        WHEN token IS NULL THEN 'scheduled'
        ELSE 'running'
    END AS state
    -- IS TRUE keeps the planner from reading the queue, which outdated statistics may show as empty.
    FROM goqueue_jobs WHERE id = $2::text::uuid AND (queue = $1) IS TRUE
) AS jobs
ORDER BY state = 'running' DESC
LIMIT 1
