-- Returns `STATE KEY BODY` of a job, with the body in hexadecimal. If it was stored twice, the running one. Takes no lock.
SELECT concat_ws(' ',
    CASE WHEN visible_after > statement_timestamp() AND token IS NOT NULL THEN 'running' ELSE 'waiting' END,
    CASE WHEN ordering_key IS NULL THEN 'plain' ELSE 'ordered' END,
    encode(body, 'hex')
) AS value
-- IS TRUE keeps the planner from reading the queue, which outdated statistics may show as empty.
FROM goqueue_jobs WHERE id = ($2::text[])[1]::uuid AND (queue = ($1::text[])[1]) IS TRUE
ORDER BY value
LIMIT 1
