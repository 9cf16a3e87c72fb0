-- Counts up to ?2 jobs with a `group_key`.
SELECT count(*) FROM (SELECT 1 FROM goqueue_jobs INDEXED BY goqueue_groups WHERE group_key = ?1 LIMIT ?2)
