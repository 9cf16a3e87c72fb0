-- Locks and returns the jobs to settle. Uses the primary key.
SELECT seq, token, leased, id, queue, ordering_key, unique_key FROM {prefix}_jobs FORCE INDEX (PRIMARY)
WHERE seq IN ({seqs}) ORDER BY seq FOR UPDATE;
