-- Returns the first two blocked jobs of each of these groups of a queue. Reads three entries of `members`
-- per group, and is planned once for all of them, unlike first_of_group.sql.
-- `groups`: SELECT x'id' AS id UNION ALL SELECT …
SELECT job.* FROM ({groups}) asked
STRAIGHT_JOIN (SELECT TRUE AS is_first UNION ALL SELECT FALSE) turn
STRAIGHT_JOIN {prefix}_group_jobs job FORCE INDEX (PRIMARY) ON job.seq = IF(turn.is_first, (
    SELECT seq FROM {blocked} ORDER BY queue, has_place, group_id, seq LIMIT 1
), (
    SELECT seq FROM {blocked} ORDER BY queue, has_place, group_id, seq LIMIT 1 OFFSET 1
))
ORDER BY job.seq;
