-- Returns those jobs that have not joined their groups. Uses the primary key or `by_id`.
-- `jobs`: job.seq IN (…), or job.id IN (…).
SELECT job.seq FROM {prefix}_jobs job LEFT JOIN {prefix}_group_jobs joined ON joined.seq = job.seq
WHERE {jobs} AND job.ordering_key IS NULL AND joined.seq IS NULL;
