-- Copies the priorities of jobs to their rows in the groups. Uses the primary keys.
UPDATE {prefix}_jobs job FORCE INDEX (PRIMARY) STRAIGHT_JOIN {prefix}_group_jobs place FORCE INDEX (PRIMARY) ON place.seq = job.seq
SET place.priority = {offset} WHERE job.seq IN ({seqs});
