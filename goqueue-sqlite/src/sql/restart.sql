-- Gives a leased job another body, and counts this delivery as its first.
UPDATE goqueue_jobs SET body = ?4, attempt = 1, lost = 0, last_error = NULL
WHERE seq = ?1 AND id = ?2 AND token = ?3
