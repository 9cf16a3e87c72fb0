-- Returns a job up to number `last` that a purge has skipped. Scans a range of `ready` without locks.
SELECT seq FROM {prefix}_jobs FORCE INDEX (ready)
WHERE queue = {queue} AND (leased = 0 OR visible_after <= {now}) AND seq <= {last}
LIMIT 1;
