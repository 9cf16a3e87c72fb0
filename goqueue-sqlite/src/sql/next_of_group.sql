-- Returns the first blocked job of a group, and how many places are taken.
SELECT seq, body, (
    SELECT count(*) FROM goqueue_jobs INDEXED BY goqueue_groups WHERE group_key = ?1 || '+'
)
FROM goqueue_jobs INDEXED BY goqueue_groups WHERE group_key = ?1 || '-'
ORDER BY seq LIMIT 1
