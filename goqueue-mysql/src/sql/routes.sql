-- Returns the routes of the ready jobs after a position, without locks. Scans ranges of `ready` in order.
SELECT seq, visible_after, {route} AS route FROM {prefix}_jobs FORCE INDEX (ready)
WHERE queue = {queue} AND visible_after <= {now}
    AND ((visible_after = {time} AND seq > {seq}) OR visible_after > {time})
ORDER BY queue, visible_after, seq LIMIT {limit};
