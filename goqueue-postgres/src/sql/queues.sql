-- Lists the queues that a push has recorded, and those with rows that other programs have inserted.
-- Reads one entry of an index per queue.
WITH RECURSIVE live (queue) AS (
    SELECT min(queue) FROM goqueue_jobs
    UNION ALL
    SELECT (SELECT min(queue) FROM goqueue_jobs WHERE queue > live.queue)
    FROM live WHERE live.queue IS NOT NULL
), dead (queue) AS (
    SELECT min(queue) FROM goqueue_dead_letters
    UNION ALL
    SELECT (SELECT min(queue) FROM goqueue_dead_letters WHERE queue > dead.queue)
    FROM dead WHERE dead.queue IS NOT NULL
)
SELECT queue FROM goqueue_queues
UNION SELECT queue FROM live WHERE queue IS NOT NULL
UNION SELECT queue FROM dead WHERE queue IS NOT NULL
ORDER BY queue
