-- Returns up to `most` groups of the first `limit` jobs with or without a place. Scans a range of `members`.
SELECT group_id, COUNT(*) AS jobs FROM (
    SELECT group_id FROM {prefix}_group_jobs FORCE INDEX (members)
    WHERE queue = {queue} AND has_place = {has_place}
    ORDER BY queue, has_place, group_id LIMIT {limit}
) joined
GROUP BY group_id ORDER BY jobs DESC LIMIT {most};
