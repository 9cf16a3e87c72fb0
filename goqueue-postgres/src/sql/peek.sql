-- Returns a page of jobs in state $2, after the job with `visible_after` $3 and `seq` $4, up to the time $6.
WITH unblocked AS MATERIALIZED (
    SELECT seq, visible_after FROM goqueue_jobs
    WHERE queue = $1
        AND visible_after >= greatest(
            $3::text::timestamptz,
            CASE WHEN $2 <> 'ready' THEN statement_timestamp() + interval '1 microsecond' END
        )
        AND visible_after <= CASE WHEN $2 = 'ready' THEN statement_timestamp() ELSE $6::text::timestamptz END
        AND visible_after < 'infinity'
        AND (visible_after <> $3::text::timestamptz OR seq > $4)
        AND ($2 = 'ready' OR (token IS NULL) = ($2 = 'scheduled'))
    -- The order of the index, and a hidden limit as in limited_stats.sql.
    ORDER BY visible_after
    FETCH FIRST (SELECT $5) ROWS WITH TIES
), nearby AS MATERIALIZED (
    -- The index has the blocked jobs in no order, so a page from it reads all of them. A later page is therefore looked for among
    -- the jobs that follow the cursor in the primary key.
    SELECT seq FROM (
        SELECT seq, queue, visible_after FROM goqueue_jobs
        WHERE $2 = 'ready' AND $3 = 'infinity' AND seq > $4
        ORDER BY seq LIMIT (SELECT 64 * least($5, 100000))
    ) AS following
    WHERE queue = $1 AND visible_after = 'infinity'
    ORDER BY seq LIMIT $5
), page AS ((
    SELECT seq FROM unblocked ORDER BY visible_after, seq LIMIT $5
) UNION ALL (
    SELECT seq FROM nearby WHERE (SELECT count(*) FROM nearby) = $5
) UNION ALL (
    SELECT seq FROM goqueue_jobs
    WHERE $2 = 'ready' AND (SELECT count(*) FROM unblocked) < $5 AND (SELECT count(*) FROM nearby) < $5
        AND queue = $1 AND visible_after = 'infinity' AND ($3 <> 'infinity' OR seq > $4)
    ORDER BY seq LIMIT $5
))
SELECT seq, visible_after::text, id::text, attempt, last_error, body,
    CASE
        WHEN $2 <> 'ready' THEN extract(epoch FROM visible_after - statement_timestamp())::float8
    END AS due_in
FROM goqueue_jobs AS jobs
WHERE seq = ANY (ARRAY(SELECT seq FROM page))
ORDER BY jobs.visible_after, seq
LIMIT $5
