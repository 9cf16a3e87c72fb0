-- Leases jobs. Uses the primary key. A job that is still leased belonged to a worker whose lease
-- expired: `lost` counts it. It is assigned first, since each expression sees the earlier
-- assignments. An overflow in one row would fail every claim of the queue.
-- `FoundJob::reserved` computes the same numbers.
UPDATE {prefix}_jobs
SET lost = LEAST(lost, 4294967294) + leased,
    visible_after = {now} + {lease}, leased = 1,
    attempt = LEAST(attempt, 4294967294) + 1, token = (token + 1) % 4294967296
WHERE seq IN ({seqs});
