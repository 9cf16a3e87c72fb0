-- Returns jobs of a queue in rows ?2 to ?3, in the order of their pushes. Returns none if the job ?4 has left
-- row ?3: SQLite may then give rows that were read already to new jobs.
SELECT seq, id, ordering_key, unique_key, body, attempt, lost + (token <> 0) AS lost, last_error,
    token <> 0 AS is_leased, visible_after % 4000000000000000000 AS due
FROM goqueue_jobs NOT INDEXED
WHERE queue = ?1 AND seq BETWEEN ?2 AND ?3 AND EXISTS (SELECT 1 FROM goqueue_jobs WHERE seq = ?3 AND id = ?4)
ORDER BY seq
