-- Returns the id of the next group of a queue after ?2. `.` sorts after the `+` and `-` of a group, and before all ids.
SELECT substr(group_key, -33, 32) FROM goqueue_jobs INDEXED BY goqueue_groups
WHERE group_key > ?1 || ' ' || ?2 || '.' AND group_key < ?1 || '!'
ORDER BY group_key LIMIT 1
