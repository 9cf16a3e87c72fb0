-- Returns the first and the last row of a queue, and the id in the last one.
SELECT first, last, id
FROM (SELECT min(seq) AS first, max(seq) AS last FROM goqueue_jobs INDEXED BY goqueue_ready WHERE queue = ?1)
JOIN goqueue_jobs ON seq = last
