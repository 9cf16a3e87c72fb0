-- Counts the jobs of a queue by state, and its dead letters, without reading rows. A single
-- statement, so that a job that changes state meanwhile is counted once. The remainders take out the priority.
SELECT
    COUNT(CASE WHEN visible_after <= {now} THEN 1 END) AS ready,
    COUNT(CASE WHEN visible_after > {now} AND leased = 0 THEN 1 END) AS scheduled,
    COUNT(CASE WHEN visible_after > {now} AND leased = 1 THEN 1 END) AS running,
    CAST({now} - MIN(CASE WHEN visible_after <= {now}
        THEN ABS((visible_after - 500000000000000) % 1000000000000000 + 500000000000000) END) AS SIGNED) AS waited,
    0 AS dead
FROM {prefix}_jobs FORCE INDEX (ready)
WHERE queue = {queue} AND visible_after < {held_from}
UNION ALL
SELECT
    COUNT(CASE WHEN visible_after - {held} <= {now} THEN 1 END),
    COUNT(CASE WHEN visible_after - {held} > {now} THEN 1 END),
    0,
    CAST({now} - MIN(CASE WHEN visible_after - {held} <= {now}
        THEN ABS((visible_after - {held} - 500000000000000) % 1000000000000000 + 500000000000000) END) AS SIGNED),
    0
FROM {prefix}_jobs FORCE INDEX (ready)
WHERE queue = {queue} AND visible_after >= {held_from}
UNION ALL
SELECT 0, 0, 0, NULL, COUNT(*) FROM {prefix}_dead_letters WHERE queue = {queue};
