-- Returns the next row of any queue.
SELECT min(seq) AS seq FROM goqueue_jobs WHERE seq > $1
