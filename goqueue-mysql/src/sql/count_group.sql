-- Counts up to `most` jobs of a group with or without a place. Scans a range of `members`.
SELECT COUNT(*) AS jobs FROM (
    SELECT 1 FROM {prefix}_group_jobs FORCE INDEX (members)
    WHERE queue = {queue} AND has_place = {has_place} AND group_id = x'{id}' LIMIT {most}
) joined;
