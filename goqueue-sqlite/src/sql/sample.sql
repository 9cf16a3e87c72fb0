-- Predicts the jobs of a queue by state from all rows below ?3, and those in the array ?4, each of which
-- stands for ?5.
SELECT
    CASE
        WHEN visible_after % 4000000000000000000 <= ?2 THEN 'ready'
        WHEN token = 0 THEN 'scheduled'
        ELSE 'running'
    END AS state,
    sum(weight) AS jobs,
    sum(hit) AS hits
FROM (
    SELECT visible_after, token, 1 AS weight, 0 AS hit FROM goqueue_jobs NOT INDEXED
    WHERE seq < ?3 AND queue = ?1
    UNION ALL
    SELECT visible_after, token, ?5, 1 FROM json_each(?4) CROSS JOIN goqueue_jobs NOT INDEXED
    WHERE seq = value AND queue = ?1
)
GROUP BY state
