-- Returns the groups in which a job with a place no longer exists. Scans a range of `members`.
SELECT DISTINCT joined.group_id
FROM {prefix}_group_jobs joined FORCE INDEX (members) LEFT JOIN {prefix}_jobs job ON job.seq = joined.seq
WHERE joined.queue = {queue} AND joined.has_place = 1 AND job.seq IS NULL LIMIT 100;
