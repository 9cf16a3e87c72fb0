-- Returns the first blocked jobs of a group. Scans a range of `members`. For several groups, these are joined
-- by UNION ALL.
(SELECT * FROM {prefix}_group_jobs FORCE INDEX (members)
WHERE queue = {queue} AND has_place = 0 AND group_id = {id} ORDER BY seq LIMIT {limit})
