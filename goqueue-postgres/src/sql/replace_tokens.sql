-- Adds $3 to the tokens of valid leases.
UPDATE goqueue_jobs SET token = token + $3
WHERE {held_leases}
