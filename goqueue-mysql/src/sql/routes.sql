-- Returns the routes of the ready jobs after a position, without locks. Scans ranges of `ready` in order.
-- `after`: the condition for the jobs behind that position.
SELECT seq, visible_after, {route} AS route FROM {prefix}_jobs FORCE INDEX (ready)
WHERE queue = {queue} AND visible_after <= {now} {after}
ORDER BY queue, visible_after, seq LIMIT {limit};
