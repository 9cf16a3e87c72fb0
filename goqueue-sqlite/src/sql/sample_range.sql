-- Returns the row numbers to sample. The oldest rows are counted instead: a few jobs with long delays
-- would stretch the range over numbers that are no longer in use.
SELECT seq AS low, (SELECT max(seq) FROM goqueue_jobs) AS high
FROM goqueue_jobs ORDER BY seq LIMIT 1 OFFSET 5000
