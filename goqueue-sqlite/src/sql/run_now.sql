-- Makes a scheduled job due at ?3. A blocked one stays blocked.
UPDATE goqueue_jobs INDEXED BY goqueue_ids
SET visible_after = visible_after - visible_after % 4000000000000000000 + ?3
WHERE queue = ?1 AND id = ?2 AND token = 0 AND visible_after % 4000000000000000000 > ?3
