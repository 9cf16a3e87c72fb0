-- Returns the time of the last job and the number of jobs if the next $5 are not blocked, and all are skipped. This takes a
-- quarter of the time of peek_containing.sql, which sorts and numbers them.
SELECT max(visible_after)::text AS until, count(*) AS jobs FROM ({unblocked}) AS unblocked
HAVING count(*) >= $5 AND bool_and(is_skipped)
