-- Locks those of these jobs that are ready, and returns their routes. Uses the primary key.
SELECT seq, queue, {route} AS route FROM {prefix}_jobs FORCE INDEX (PRIMARY)
WHERE seq IN ({seqs}) AND visible_after <= {now} AND ordering_key IS NULL FOR UPDATE SKIP LOCKED;
