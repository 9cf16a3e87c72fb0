SELECT seq FROM goqueue_jobs
WHERE queue = $1 AND (visible_after <= statement_timestamp() OR token IS NULL
    -- A claim is about to block it, and cannot deliver it without the key.
    OR ordering_key IS NOT NULL AND NOT has_key)
ORDER BY visible_after
LIMIT $2
