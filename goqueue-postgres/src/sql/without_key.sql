-- Returns the jobs of an ordering key that were enqueued with a unique key, and do not hold it. A job that was moved from another backend may hold the
-- key by which that move recognizes it. The ordering key is a range, for the reason given at `goqueue_unblock`.
SELECT id::text, body FROM goqueue_jobs
WHERE queue = $1 AND ordering_key BETWEEN $2 AND $2 AND (ordering_key IS NOT NULL OR goqueue_costly(seq))
    AND ((unique_key IS NULL OR unique_key LIKE 'goqueue.moved:%') AND position('"unique_key":' IN body) > 0) IS TRUE
