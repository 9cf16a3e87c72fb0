-- Gives valid leases the next token. Tokens are random, so no other delivery has that one.
UPDATE goqueue_jobs SET token = token + 1
WHERE {held_leases}
