-- Returns a row if the index of ids is complete.
SELECT FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid
WHERE indrelid = to_regclass('goqueue_jobs') AND relname = 'goqueue_jobs_ids' AND indisvalid
