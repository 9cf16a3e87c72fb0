-- Counts up to ?3 free jobs and as many blocked ones. The array ?4 has the `group_key` of jobs with a place in a held
-- group. That column lies behind the body, so it is only read if needed.
SELECT * FROM (
    SELECT count(*), count(*) FILTER (WHERE is_held) FROM (
        SELECT CASE WHEN ?4 <> '[]' THEN group_key IN (SELECT value FROM json_each(?4)) END AS is_held
        FROM goqueue_jobs INDEXED BY goqueue_ready WHERE queue = ?1 AND visible_after <= ?2
        ORDER BY visible_after LIMIT ?3
    )
), (
    SELECT count(ordering_key), count(*) - count(ordering_key) FROM (
        SELECT ordering_key FROM goqueue_jobs INDEXED BY goqueue_ready
        WHERE queue = ?1 AND visible_after BETWEEN 4000000000000000000 AND 4000000000000000000 + ?2
        ORDER BY visible_after LIMIT ?3
    )
)
