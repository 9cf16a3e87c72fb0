-- Makes a blocked job ready as of ?3, or else as of when it was due.
UPDATE goqueue_jobs
SET group_key = ?2 || '+', visible_after = coalesce(?3, visible_after - 4000000000000000000) - coalesce(priority, 0)
WHERE seq = ?1
