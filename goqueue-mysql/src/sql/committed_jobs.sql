-- Returns those of some jobs that are committed. Uses the primary key.
SELECT seq FROM {prefix}_jobs FORCE INDEX (PRIMARY) WHERE seq IN ({seqs});
