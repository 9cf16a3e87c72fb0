-- Returns the time of the job that follows $3 others which are not due, after the time $2.
SELECT visible_after::text AS until FROM goqueue_jobs
WHERE queue = $1 AND visible_after > greatest(statement_timestamp(), $2::text::timestamptz)
    AND visible_after < 'infinity'
ORDER BY visible_after
LIMIT 1 OFFSET (SELECT $3)
