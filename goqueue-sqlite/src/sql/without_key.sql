-- Returns the jobs of an ordering key that were enqueued with a unique key, and do not hold it. A job that was moved from
-- another backend may hold the key by which that move recognizes it.
SELECT id, body FROM goqueue_jobs INDEXED BY goqueue_ordering_keys
WHERE queue = ?1 AND ordering_key = ?2 AND (unique_key IS NULL OR unique_key GLOB 'goqueue.moved:*')
    AND instr(CAST(body AS BLOB), CAST('"unique_key":' AS BLOB)) > 0
