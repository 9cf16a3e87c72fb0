-- Gives the waiting jobs with these unique keys a higher priority. Returns the positions, from 0, of the keys without a visible job.
WITH found AS MATERIALIZED (
    SELECT place, (
        SELECT seq FROM goqueue_jobs
        WHERE queue = key.queue AND unique_key = key.unique_key AND (unique_key IS NOT NULL OR goqueue_costly(seq))
    ) AS seq
    FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS key (queue, unique_key, place)
), raised AS (
    UPDATE goqueue_jobs SET
{new_priority}
    WHERE seq = ANY (ARRAY(SELECT seq FROM found))
        AND (token IS NULL AND substring(body FOR 2) = '{"' AND substring(body FOR 11) <> '{"route":"h') IS TRUE
)
SELECT (place - 1)::text AS value FROM found WHERE seq IS NULL
