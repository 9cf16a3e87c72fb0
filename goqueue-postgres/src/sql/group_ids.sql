-- Lists up to $2 groups of a queue, and reads one entry of `goqueue_jobs_groups` for each. `.` sorts after the `+` and `-`
-- of a group, and before all ids. If there may be more, adds those of the first $3 blocked jobs.
WITH RECURSIVE found (key, number) AS (
    SELECT ($1 || ' ') COLLATE "C", 0
    UNION ALL
    SELECT (
        SELECT left(group_key, -1) FROM goqueue_jobs
        WHERE group_key > found.key || '.' AND group_key < $1 || '!'
        ORDER BY group_key LIMIT 1
    ), number + 1
    FROM found WHERE key IS NOT NULL AND number < $2
)
SELECT right(key, 32) AS id FROM found WHERE number > 0 AND key IS NOT NULL
UNION ALL (
    SELECT DISTINCT left(right(group_key, 33), 32) FROM (
        SELECT group_key FROM goqueue_jobs
        WHERE queue = $1 AND visible_after >= 'infinity'
        ORDER BY visible_after LIMIT (SELECT $3)
    ) AS jobs
    WHERE group_key IS NOT NULL AND (SELECT count(key) FROM found) > $2
    LIMIT $2
)
