-- Counts the jobs of some ordering keys, up to a limit. Uses the primary key, and takes no locks.
SELECT COUNT(*) AS jobs FROM (SELECT 1 FROM {prefix}_lane_jobs FORCE INDEX (PRIMARY) WHERE {lanes} LIMIT {limit}) some_jobs;
