-- Returns the small jobs among the first $3 of an ordering key that have never had their turn, and hold no unique key.
SELECT body FROM (
    -- A range, for the reason given at `goqueue_unblock`.
    SELECT body, has_key, unique_key FROM goqueue_jobs
    WHERE queue = $1 AND ordering_key BETWEEN $2 AND $2 AND (ordering_key IS NOT NULL OR goqueue_costly(seq))
    ORDER BY ordering_key, seq LIMIT $3
) AS job
WHERE NOT has_key AND unique_key IS NULL AND length(body) <= 65536
