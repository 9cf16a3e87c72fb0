-- Compares the next $5 jobs that are not blocked. If there are so many and none has the text, returns their number and the
-- time of the last one. This takes a quarter of the time of peek_containing.sql, which sorts and numbers them.
SELECT max(visible_after)::text AS until, count(*) AS jobs FROM ({unblocked}) AS unblocked
HAVING count(*) >= $5 AND bool_and(is_skipped)
