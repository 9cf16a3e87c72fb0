-- Counts the jobs in a part of a window. Scans a range of `ready`, and reads no row.
-- `state` and `after`: as in peek.sql.
SELECT COUNT(*) AS jobs FROM {prefix}_jobs FORCE INDEX (ready) WHERE queue = {queue} AND {state} {after};
