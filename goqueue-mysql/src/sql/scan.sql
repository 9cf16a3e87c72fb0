-- Returns and locks visible jobs of a queue in the order they run. Scans one or two ranges of
-- `ready` in order: nothing is sorted, and only the returned rows are locked.
-- `from`: nothing, or AND ((visible_after = n AND seq > n) OR visible_after > n); `except`: nothing,
-- or AND seq NOT IN (…). The claim may find more jobs than it takes, because of their size or their ordering keys. So only
-- small bodies of jobs without such a key are returned here, and fetch.sql reads the others.
--
-- The subquery, which the server merges into the join, reads `ready` without locks. Each job is then locked by its primary key.
-- A locking read would also meet uncommitted jobs, and make their transactions hold locks in `ready`. At REPEATABLE READ,
-- the server extends such a lock to the gap before the job when it splits a page, which blocks releases.
-- `ordering_key` comes from `job`, since the server may scan all of an index that has every column it needs.
SELECT seq, visible_after, job.ordering_key, claimed.id, claimed.token, claimed.attempt, claimed.lost, claimed.leased,
    claimed.unique_key IS NOT NULL AS is_unique, LENGTH(claimed.body) AS size,
    IF(LENGTH(claimed.body) <= 2048 AND job.ordering_key IS NULL, claimed.body, NULL) AS body
FROM (SELECT * FROM {prefix}_jobs job FORCE INDEX (ready)) job
STRAIGHT_JOIN {prefix}_jobs claimed FORCE INDEX (PRIMARY) USING (seq, queue, visible_after)
WHERE queue = {queue} AND visible_after <= {now} {from} {except}
ORDER BY queue, visible_after, seq
LIMIT {limit}
FOR UPDATE /*!80000 OF claimed */ SKIP LOCKED;
