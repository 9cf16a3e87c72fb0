-- Returns the first $2 rows of a queue. The job that holds an ordering key comes before those of transactions that
-- began earlier and ended later.
SELECT seq FROM goqueue_jobs WHERE queue = $1 ORDER BY has_key DESC, seq LIMIT $2
