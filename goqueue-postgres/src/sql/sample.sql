-- Predicts the jobs of a queue by state from about $2 pages of the table, at equal distances. Jobs on one
-- page are alike, so only pages count as hits.
WITH size AS MATERIALIZED (
    SELECT pages, pages / $2 + 1 AS step
    FROM (SELECT pg_relation_size('goqueue_jobs') / current_setting('block_size')::bigint AS pages) AS pages
), chosen AS MATERIALIZED (
    -- Shifted, since queues may take turns.
    SELECT step, first + (hashint8(first) & 2147483647) % step AS page
    FROM size, generate_series(0, pages - 1, step) AS first
)
SELECT state, sum(jobs * step)::bigint AS jobs, count(*) AS hits
FROM chosen, LATERAL (
    SELECT count(*) AS jobs, CASE
        WHEN visible_after <= statement_timestamp() OR visible_after = 'infinity' THEN 'ready'
        WHEN token IS NULL THEN 'scheduled'
        ELSE 'running'
    END AS state
    FROM goqueue_jobs
    -- IS TRUE keeps the planner from using an index.
    WHERE ctid > format('(%s,0)', page)::tid AND ctid < format('(%s,0)', page + 1)::tid AND (queue = $1) IS TRUE
    GROUP BY state
) AS found
GROUP BY state
