-- Locks those of some jobs that were never claimed, except locked ones. Uses the primary key.
SELECT seq, id, queue, ordering_key, unique_key FROM {prefix}_jobs FORCE INDEX (PRIMARY)
WHERE seq IN ({seqs}) AND token = 0 AND unique_key IS NULL FOR UPDATE SKIP LOCKED;
