-- Deletes those of these jobs that are not running, and frees their keys.
WITH removed AS (
    DELETE FROM goqueue_jobs
    WHERE seq = ANY ($1) AND (token IS NULL OR visible_after <= statement_timestamp())
    RETURNING queue, unique_key, id
), freed AS (
    -- One lookup per job. A join may read all held keys.
    DELETE FROM goqueue_held_keys WHERE ctid = ANY (ARRAY(
        SELECT (
            SELECT ctid FROM goqueue_held_keys AS held
            WHERE held.queue = removed.queue AND held.unique_key = removed.unique_key AND held.id = removed.id
        )
        FROM removed WHERE unique_key IS NOT NULL
    ))
)
SELECT FROM removed
