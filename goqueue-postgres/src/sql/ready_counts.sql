-- Counts up to $2 free jobs and as many blocked ones, in the way of limited_stats.sql. $3 has the `group_key` of jobs
-- with a place in a held group.
SELECT * FROM (
    SELECT count(*) AS free, count(*) FILTER (WHERE group_key = ANY ($3::text[])) AS held FROM (
        SELECT group_key FROM goqueue_jobs
        WHERE queue = $1 AND visible_after <= statement_timestamp()
        ORDER BY visible_after LIMIT (SELECT $2)
    ) AS jobs
) AS free, (
    SELECT count(*) - count(group_key) AS by_key, count(group_key) AS by_group FROM (
        SELECT group_key FROM goqueue_jobs
        WHERE queue = $1 AND visible_after >= 'infinity'
        ORDER BY visible_after LIMIT (SELECT $2)
    ) AS jobs
) AS blocked
