-- Locks those of these jobs that are not running. Uses the primary key.
-- `skip`: nothing, or SKIP LOCKED.
SELECT seq, id, queue, visible_after, ordering_key, unique_key FROM {prefix}_jobs FORCE INDEX (PRIMARY)
WHERE seq IN ({seqs}) AND (leased = 0 OR visible_after <= {now})
FOR UPDATE {skip};
