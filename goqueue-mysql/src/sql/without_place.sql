-- Returns those jobs that have not joined their groups. Uses the primary key or `by_id`.
-- `jobs`: job.seq IN (…), or (queue = 'queue' AND id IN (x'id', …)) OR …
SELECT seq FROM {prefix}_jobs job
WHERE ({jobs}) AND ordering_key IS NULL
    AND (SELECT joined.seq FROM {prefix}_group_jobs joined WHERE joined.seq = job.seq) IS NULL;
