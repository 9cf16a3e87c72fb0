-- Gives the waiting jobs with these unique keys the priority with the letter $3, as `Route::raised` does. A job that is due joins
-- the end of that priority, which is $4 seconds in the past. Returns the positions, from 0, of the keys without a visible job.
WITH found AS MATERIALIZED (
    SELECT place, (
        SELECT seq FROM goqueue_jobs
        WHERE queue = key.queue AND unique_key = key.unique_key AND (unique_key IS NOT NULL OR goqueue_costly(seq))
    ) AS seq
    FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS key (queue, unique_key, place)
), raised AS (
    UPDATE goqueue_jobs SET (body, visible_after, due_at) = (
        SELECT '{"route":"'::bytea || ($3::bytea[])[1] || CASE substring(body FOR 10)
                WHEN '{"route":"' THEN substring(body FROM 12)
                ELSE '",'::bytea || substring(body FROM 2)
            END,
            CASE WHEN visible_after <= statement_timestamp() THEN at_end ELSE visible_after END,
            CASE WHEN visible_after = 'infinity' THEN at_end ELSE due_at END
        FROM (SELECT statement_timestamp() - make_interval(secs => ($4::float8[])[1]) AS at_end) AS new
    )
    WHERE seq = ANY (ARRAY(SELECT seq FROM found))
        AND (token IS NULL AND substring(body FOR 2) = '{"' AND substring(body FOR 11) <> '{"route":"h') IS TRUE
)
SELECT (place - 1)::text AS value FROM found WHERE seq IS NULL
