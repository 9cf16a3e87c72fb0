-- Returns a row for each of these unique keys whose job is running.
SELECT true FROM unnest($1::text[], $2::text[]) AS key (queue, unique_key)
WHERE (
    SELECT token IS NOT NULL AND visible_after > statement_timestamp() FROM goqueue_jobs
    WHERE queue = key.queue AND unique_key = key.unique_key AND (unique_key IS NOT NULL OR goqueue_costly(seq))
)
