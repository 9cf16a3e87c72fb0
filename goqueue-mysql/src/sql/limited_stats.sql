-- Like stats.sql, but reads at most `limit` entries in each of four ranges of `ready`: due or not, and
-- blocked or not.
SELECT COUNT(*) AS ready, 0 AS scheduled, 0 AS running,
    CAST({now} - MIN(ABS((visible_after - 500000000000000) % 1000000000000000 + 500000000000000)) AS SIGNED) AS waited, 0 AS dead
FROM (
    SELECT visible_after, leased FROM {prefix}_jobs FORCE INDEX (ready)
    WHERE queue = {queue} AND visible_after <= {now}
    ORDER BY queue, visible_after LIMIT {limit}
) jobs
UNION ALL
SELECT 0, COUNT(NULLIF(leased, 1)), COUNT(NULLIF(leased, 0)), NULL, 0
FROM (
    SELECT visible_after, leased FROM {prefix}_jobs FORCE INDEX (ready)
    WHERE queue = {queue} AND visible_after > {now} AND visible_after < {held_from}
    ORDER BY queue, visible_after LIMIT {limit}
) jobs
UNION ALL
SELECT COUNT(*), 0, 0,
    CAST({now} - MIN(ABS((visible_after - {held} - 500000000000000) % 1000000000000000 + 500000000000000)) AS SIGNED), 0
FROM (
    SELECT visible_after, leased FROM {prefix}_jobs FORCE INDEX (ready)
    WHERE queue = {queue} AND visible_after BETWEEN {held_from} AND {held} + {now}
    ORDER BY queue, visible_after LIMIT {limit}
) jobs
UNION ALL
SELECT 0, COUNT(*), 0, NULL, 0
FROM (
    SELECT visible_after, leased FROM {prefix}_jobs FORCE INDEX (ready)
    WHERE queue = {queue} AND visible_after > {held} + {now}
    ORDER BY queue, visible_after LIMIT {limit}
) jobs
UNION ALL
SELECT 0, 0, 0, NULL, COUNT(*) FROM {prefix}_dead_letters WHERE queue = {queue};
