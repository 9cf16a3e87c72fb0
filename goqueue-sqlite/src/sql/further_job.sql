-- Returns a row if an ordering key has more than ?3 jobs.
SELECT 1 FROM goqueue_jobs WHERE queue = ?1 AND ordering_key = ?2 LIMIT 1 OFFSET ?3
