-- Returns a row if a job is not running. Uses the primary key. `0 +` makes `with_placeholders` bind the number.
-- `lock`: nothing, or a shared lock.
SELECT CAST(seq AS CHAR) AS value FROM {prefix}_jobs FORCE INDEX (PRIMARY)
WHERE seq = 0 + {seq} AND queue = {queue} AND NOT (leased = 1 AND visible_after > {now} AND visible_after < {held_from})
{lock};
