-- The next $5 jobs of a page that are not blocked, and further ones with the time of the last.
SELECT seq, visible_after, {is_skipped} AS is_skipped FROM goqueue_jobs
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
