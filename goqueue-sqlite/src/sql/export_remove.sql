-- Deletes a job unless it is running.
DELETE FROM goqueue_jobs WHERE seq = ?1 AND id = ?2 AND (token = 0 OR visible_after <= ?3)
