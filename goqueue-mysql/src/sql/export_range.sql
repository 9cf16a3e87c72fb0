-- Returns the first and the last row of a queue. Scans a range of `ready`.
SELECT MIN(seq) AS first_seq, MAX(seq) AS last_seq FROM {prefix}_jobs FORCE INDEX (ready) WHERE queue = {queue};
