-- Returns the sizes of jobs. Uses the primary key.
SELECT seq, LENGTH(body) AS size FROM {prefix}_jobs FORCE INDEX (PRIMARY) WHERE seq IN ({seqs});
