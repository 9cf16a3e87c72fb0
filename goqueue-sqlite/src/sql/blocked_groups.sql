-- Returns up to ?3 groups of the first ?2 blocked jobs of a queue.
SELECT DISTINCT substr(group_key, -33, 32) FROM (
    SELECT group_key FROM goqueue_jobs INDEXED BY goqueue_ready
    WHERE queue = ?1 AND visible_after >= 4000000000000000000
    ORDER BY visible_after LIMIT ?2
)
WHERE group_key IS NOT NULL LIMIT ?3
