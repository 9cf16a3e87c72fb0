-- Gives a leased job the body in $3, and counts this delivery as its first. Returns it if the lease was valid.
UPDATE goqueue_jobs SET body = $3, attempt = 1, lost = 0, last_error = NULL
WHERE {held_leases}
RETURNING seq, token
