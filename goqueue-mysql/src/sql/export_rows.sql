-- Returns the first rows of a queue. A running job comes before the jobs of its ordering key whose transactions
-- began earlier and ended later. Scans a range of `ready`.
SELECT seq FROM {prefix}_jobs FORCE INDEX (ready) WHERE queue = {queue}
ORDER BY (leased = 1 AND ordering_key IS NOT NULL) DESC, seq LIMIT {limit};
