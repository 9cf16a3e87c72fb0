-- Returns jobs of a queue that are not running. Scans a range of `ready` in order, and locks as scan.sql does.
SELECT seq, job.id, queue, visible_after, job.ordering_key, job.unique_key
FROM (SELECT * FROM {prefix}_jobs job FORCE INDEX (ready)) job
STRAIGHT_JOIN {prefix}_jobs claimed FORCE INDEX (PRIMARY) USING (seq, queue, visible_after, leased)
WHERE queue = {queue} AND (leased = 0 OR visible_after <= {now}) {after}
ORDER BY queue, visible_after, seq
LIMIT {limit}
FOR UPDATE /*!80000 OF claimed */ SKIP LOCKED;
