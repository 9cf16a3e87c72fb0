-- Counts the jobs of a queue by state. Blocked jobs are due, so they count as ready.
SELECT
    count(*) FILTER (WHERE is_ready) AS ready,
    count(*) FILTER (WHERE NOT is_ready AND token IS NULL) AS scheduled,
    count(*) FILTER (WHERE NOT is_ready AND token IS NOT NULL) AS running,
    (SELECT count(*) FROM goqueue_dead_letters WHERE queue = $1) AS dead,
    extract(epoch FROM statement_timestamp() - min(since + CASE
        -- The ranges of priorities.
        WHEN since > statement_timestamp() - interval '500000000 s' THEN interval '0'
        WHEN since > statement_timestamp() - interval '1500000000 s' THEN interval '1000000000 s'
        ELSE interval '2000000000 s'
    END) FILTER (WHERE is_ready AND isfinite(since)))::float8
        AS oldest_ready
FROM (
    SELECT token, CASE WHEN visible_after = 'infinity' THEN due_at ELSE visible_after END AS since,
        visible_after <= statement_timestamp() OR visible_after = 'infinity' AS is_ready
    FROM goqueue_jobs WHERE queue = $1
) AS jobs
