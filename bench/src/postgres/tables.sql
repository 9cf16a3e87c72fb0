-- The tables with jobs, of goqueue and the baseline.
SELECT format('%I.%I', schemaname, tablename) FROM pg_tables
WHERE tablename IN ('bare_jobs', 'goqueue_jobs')
