-- Returns those of some jobs that this transaction sees. Uses the primary key.
SELECT seq FROM {prefix}_jobs FORCE INDEX (PRIMARY) WHERE seq IN ({seqs});
