-- Returns the first blocked jobs of a group. Scans a range of `members`. For several groups, these are joined
-- by UNION ALL.
(SELECT * FROM {blocked} ORDER BY seq LIMIT {limit})
