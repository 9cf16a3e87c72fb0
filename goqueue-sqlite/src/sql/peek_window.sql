-- Returns the time of the job that follows ?4 others between the times ?2 and ?3.
SELECT visible_after FROM goqueue_jobs INDEXED BY goqueue_ready
WHERE queue = ?1 AND visible_after > ?2 AND visible_after <= ?3
ORDER BY visible_after
LIMIT 1 OFFSET ?4
