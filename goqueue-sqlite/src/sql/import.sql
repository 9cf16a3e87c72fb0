-- Sets the earlier deliveries of the job that was just stored.
UPDATE goqueue_jobs SET attempt = ?1, lost = ?2, last_error = ?3 WHERE seq = (SELECT max(seq) FROM goqueue_jobs)
