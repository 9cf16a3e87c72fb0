-- Returns a job. If it was stored twice, the running one.
SELECT visible_after % 4000000000000000000 AS due, id, attempt, last_error, ordering_key, body, CASE
    WHEN visible_after % 4000000000000000000 <= ?2 THEN 'ready'
    WHEN token = 0 THEN 'scheduled'
    ELSE 'running'
END AS state
FROM goqueue_jobs INDEXED BY goqueue_ids WHERE queue = ?1 AND id = ?3
ORDER BY state = 'running' DESC
LIMIT 1
