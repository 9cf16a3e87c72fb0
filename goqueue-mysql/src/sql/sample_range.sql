-- Returns the row numbers to sample. The oldest rows are counted instead: a few jobs with long delays
-- would stretch the range over numbers that are no longer in use.
SELECT seq AS low, (SELECT MAX(seq) FROM {prefix}_jobs) AS high
FROM {prefix}_jobs FORCE INDEX (PRIMARY) ORDER BY seq LIMIT 1 OFFSET 5000;
