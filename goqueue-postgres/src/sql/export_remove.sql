-- Deletes those of these jobs that are not running, frees their keys, and returns their rows. Skips locked jobs and reports that,
-- as `purge.sql` does.
WITH removed AS (
    DELETE FROM goqueue_jobs WHERE seq = ANY (ARRAY(
        SELECT seq FROM goqueue_jobs
        WHERE seq = ANY ($1) AND (token IS NULL OR visible_after <= statement_timestamp())
        FOR UPDATE SKIP LOCKED
    ))
    RETURNING seq, queue, unique_key, id
), {free_holds}
SELECT coalesce(array_agg(seq), ARRAY[]::bigint[]) AS removed, count(*) < (
    SELECT count(*) FROM goqueue_jobs WHERE seq = ANY ($1) AND (token IS NULL OR visible_after <= statement_timestamp())
) AS is_locked
FROM removed
