-- Returns the waiting job with a unique key if its priority is below ?3, which is 0 for normal and 2e17 for high.
SELECT seq, body FROM goqueue_jobs
WHERE queue = ?1 AND unique_key = ?2 AND token = 0
    AND CASE ?3 WHEN 0 THEN priority = 100000000000000000 WHEN 200000000000000000 THEN priority IS NOT ?3 END
