-- Makes the scheduled jobs due at ?2 that have a place in a group.
UPDATE goqueue_jobs INDEXED BY goqueue_groups SET visible_after = ?2
WHERE group_key = ?1 || '+' AND token = 0 AND visible_after > ?2
