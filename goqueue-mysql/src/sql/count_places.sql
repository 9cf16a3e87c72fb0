-- Counts the jobs with a place in each group. Scans ranges of `members`.
-- `groups`: (queue = 'queue' AND group_id IN (x'id', …)) OR …
SELECT queue, group_id, COUNT(*) AS places FROM {prefix}_group_jobs FORCE INDEX (members)
WHERE has_place = 1 AND ({groups}) GROUP BY queue, group_id;
