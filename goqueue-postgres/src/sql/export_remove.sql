-- Deletes those of these jobs that are not running, and frees their keys. Skips locked jobs and reports that, as `purge.sql` does.
WITH removed AS (
    DELETE FROM goqueue_jobs WHERE seq = ANY (ARRAY(
        SELECT seq FROM goqueue_jobs
        WHERE seq = ANY ($1) AND (token IS NULL OR visible_after <= statement_timestamp())
        FOR UPDATE SKIP LOCKED
    ))
    RETURNING queue, unique_key, id
), {free_holds}
SELECT count(*) AS removed, count(*) < (
    SELECT count(*) FROM goqueue_jobs WHERE seq = ANY ($1) AND (token IS NULL OR visible_after <= statement_timestamp())
) AS is_locked
FROM removed
