-- Returns the jobs that have a place in a group. Scans a range of `members`.
SELECT seq FROM {prefix}_group_jobs FORCE INDEX (members)
WHERE queue = {queue} AND has_place = 1 AND group_id = x'{id}';
