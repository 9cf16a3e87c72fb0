-- Returns the rows of these groups whose jobs no longer exist, the blocked ones first. Scans ranges of `members`.
SELECT joined.seq
FROM {prefix}_group_jobs joined FORCE INDEX (members) LEFT JOIN {prefix}_jobs job ON job.seq = joined.seq
WHERE joined.queue = {queue} AND joined.has_place IN (0, 1) AND joined.group_id IN ({ids}) AND job.seq IS NULL
ORDER BY joined.has_place LIMIT 1000;
