-- Counts the jobs of a queue by state, and returns the earliest due time of each state.
SELECT
    CASE
        WHEN visible_after % 4000000000000000000 <= ?2 THEN 'ready'
        WHEN token = 0 THEN 'scheduled'
        ELSE 'running'
    END AS state,
    count(*) AS jobs,
    -- Without the priority.
    min(abs((visible_after % 4000000000000000000 - 50000000000000000) % 100000000000000000 + 50000000000000000)) AS since
FROM goqueue_jobs INDEXED BY goqueue_ready
WHERE queue = ?1
GROUP BY state
UNION ALL
SELECT 'dead', count(*), 0 FROM goqueue_dead_letters WHERE queue = ?1
