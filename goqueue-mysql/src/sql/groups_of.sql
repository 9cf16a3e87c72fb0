-- Returns the groups that these jobs have joined. Uses the primary key.
SELECT seq, queue, group_id FROM {prefix}_group_jobs WHERE seq IN ({seqs});
