-- Leases a ready job. If it is still leased, its worker was lost.
UPDATE goqueue_jobs
SET visible_after = ?2, token = ?3,
    lost = max(0, min(lost + (token <> 0), 1000000000)),
    attempt = max(0, min(attempt, 1000000000)) + 1
WHERE seq = ?1
