-- Like stats.sql, but reads at most $2 jobs in each of three ranges of `goqueue_jobs_ready`: due, blocked,
-- and neither. The subqueries hide the limit from the planner: if outdated statistics made it expect few
-- jobs, it would read all of them and sort.
SELECT ready, scheduled, running,
    (SELECT count(*) FROM goqueue_dead_letters WHERE queue = $1) AS dead,
    extract(epoch FROM statement_timestamp() - since)::float8 AS oldest_ready
FROM (
    SELECT count(*) AS ready, min(since + CASE
        -- The ranges of priorities.
        WHEN since > statement_timestamp() - interval '500000000 s' THEN interval '0'
        WHEN since > statement_timestamp() - interval '1500000000 s' THEN interval '1000000000 s'
        ELSE interval '2000000000 s'
    END) FILTER (WHERE isfinite(since)) AS since FROM ((
        SELECT visible_after AS since FROM goqueue_jobs
        WHERE queue = $1 AND visible_after <= statement_timestamp()
        ORDER BY visible_after LIMIT (SELECT $2)
    ) UNION ALL (
        SELECT due_at FROM goqueue_jobs
        WHERE queue = $1 AND visible_after >= 'infinity'
        ORDER BY visible_after LIMIT (SELECT $2)
    )) AS jobs
) AS due, (
    SELECT count(*) - count(token) AS scheduled, count(token) AS running FROM (
        SELECT token FROM goqueue_jobs
        WHERE queue = $1 AND visible_after > statement_timestamp() AND visible_after < 'infinity'
        ORDER BY visible_after LIMIT (SELECT $2)
    ) AS jobs
) AS later
