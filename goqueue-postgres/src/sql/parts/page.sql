-- `page` has the jobs in state $2, in order: after the job with `visible_after` $3 and `seq` $4, up to the time $6. It may have
-- more than $5 rows, of which only the first $5 count.
unblocked AS MATERIALIZED (
    {unblocked}
), nearby AS MATERIALIZED (
    -- The index has the blocked jobs in no order, so a page from it reads all of them. A later page is therefore looked for among
    -- the jobs that follow the cursor in the primary key.
    SELECT seq, {is_skipped} AS is_skipped FROM (
        SELECT seq, queue, visible_after, body FROM goqueue_jobs
        WHERE $2 = 'ready' AND $3 = 'infinity' AND seq > $4
        ORDER BY seq LIMIT (SELECT 64 * least($5, 100000))
    ) AS following
    WHERE queue = $1 AND visible_after = 'infinity'
    ORDER BY seq LIMIT $5
), page AS ((
    SELECT seq, is_skipped FROM unblocked ORDER BY visible_after, seq LIMIT $5
) UNION ALL (
    SELECT seq, is_skipped FROM nearby WHERE (SELECT count(*) FROM nearby) = $5
) UNION ALL (
    -- The bodies are looked up afterwards, since the sort would carry those of all blocked jobs.
    SELECT seq, {is_blocked_skipped} FROM (
        SELECT seq FROM goqueue_jobs
        WHERE $2 = 'ready' AND (SELECT count(*) FROM unblocked) < $5 AND (SELECT count(*) FROM nearby) < $5
            AND queue = $1 AND visible_after = 'infinity' AND ($3 <> 'infinity' OR seq > $4)
        ORDER BY seq LIMIT $5
    ) AS blocked
))
