-- Removes jobs from their groups. Uses the primary key.
DELETE FROM {prefix}_group_jobs WHERE seq IN ({seqs});
