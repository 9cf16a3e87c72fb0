-- Returns jobs that are ready, in the order they run.
SELECT seq, id, attempt, lost + (token <> 0) AS lost, ordering_key IS NOT NULL AS is_ordered, body,
    group_key IS NOT NULL AS has_place
FROM goqueue_jobs INDEXED BY goqueue_ready
WHERE queue = ?1 AND visible_after BETWEEN ?4 AND ?2
ORDER BY visible_after, seq
LIMIT ?3
