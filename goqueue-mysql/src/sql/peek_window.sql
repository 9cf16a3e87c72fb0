-- Returns the position of the job that follows `others` jobs in a state. Scans a range of `ready` in order, and reads no row.
-- `state` and `after`: as in peek.sql.
SELECT visible_after, seq FROM {prefix}_jobs FORCE INDEX (ready)
WHERE queue = {queue} AND {state} {after}
ORDER BY queue, visible_after, seq LIMIT 1 OFFSET {others};
