-- Pins a job that waits; see `push_until_started.sql`. A lock on a running one would delay its end.
(
    SELECT id::text FROM goqueue_jobs AS job
    WHERE job.queue = key.queue AND job.unique_key = key.unique_key
        AND (token IS NULL OR visible_after <= statement_timestamp())
    FOR KEY SHARE
),
