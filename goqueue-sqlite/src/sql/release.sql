-- Ends a lease without counting the attempt. ?4 is negative for a job without a delay.
UPDATE goqueue_jobs
SET visible_after = ?4, token = 0, attempt = attempt - 1, last_error = CASE WHEN ?4 < 0 THEN last_error END
WHERE seq = ?1 AND id = ?2 AND token = ?3
