-- Deletes a job with its unique key unless it is running, and returns the number of rows. Unlike `remove_job.sql`, it waits
-- for a locked job, since it runs on the caller's connection.
WITH removed AS (
    DELETE FROM goqueue_jobs
    WHERE id = ($2::text[])[1]::uuid
        AND (queue = ($1::text[])[1] AND (token IS NULL OR visible_after <= statement_timestamp())) IS TRUE
    RETURNING queue, id, unique_key
), {free_holds}
SELECT count(*)::text AS value FROM removed
