-- Returns the first and the last row of a queue. The additions keep the server from walking the primary key
-- through the jobs of other queues.
SELECT min(seq + 0) AS first, max(seq + 0) AS last FROM goqueue_jobs WHERE queue = $1
