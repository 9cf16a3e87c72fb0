-- Blocks a due job that has not asked for a place in its group yet.
UPDATE goqueue_jobs
SET group_key = ?2 || '-', lost = lost + (token <> 0), token = 0,
    visible_after = 4000000000000000000 + abs((visible_after - 50000000000000000) % 100000000000000000 + 50000000000000000)
WHERE seq = ?1 AND group_key IS NULL AND ordering_key IS NULL
