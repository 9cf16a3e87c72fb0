-- Counts up to ?3 jobs in each of four ranges of `goqueue_ready`: due or not, and blocked or not.
WITH due AS (
    SELECT count(*) AS jobs,
        min(abs((visible_after - 50000000000000000) % 100000000000000000 + 50000000000000000)) AS since
    FROM (
        SELECT visible_after FROM goqueue_jobs WHERE queue = ?1 AND visible_after <= ?2
        ORDER BY visible_after LIMIT ?3
    )
    UNION ALL
    SELECT count(*), min(visible_after) - 4000000000000000000 FROM (
        SELECT visible_after FROM goqueue_jobs
        WHERE queue = ?1 AND visible_after BETWEEN 4000000000000000000 AND 4000000000000000000 + ?2
        ORDER BY visible_after LIMIT ?3
    )
), later AS (
    SELECT count(*) AS jobs, count(*) FILTER (WHERE token <> 0) AS leased FROM (
        SELECT token FROM goqueue_jobs
        WHERE queue = ?1 AND visible_after > ?2 AND visible_after < 4000000000000000000
        ORDER BY visible_after LIMIT ?3
    )
    UNION ALL
    SELECT count(*), 0 FROM (
        SELECT 1 FROM goqueue_jobs WHERE queue = ?1 AND visible_after > 4000000000000000000 + ?2 LIMIT ?3
    )
)
SELECT *, (SELECT count(*) FROM goqueue_dead_letters WHERE queue = ?1) AS dead
FROM (SELECT sum(jobs) AS ready, min(since) AS since FROM due),
    (SELECT sum(jobs - leased) AS scheduled, sum(leased) AS running FROM later)
