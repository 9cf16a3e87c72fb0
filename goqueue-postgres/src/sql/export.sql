-- Returns the jobs in the rows $1 in that order, up to about $2 bytes.
SELECT seq, id::text, ordering_key, unique_key, body, attempt, lost + (token IS NOT NULL)::integer AS lost, last_error,
    token IS NOT NULL AND visible_after > statement_timestamp() AS is_running,
    (extract(epoch FROM coalesce(nullif(visible_after, 'infinity'), due_at, statement_timestamp()))::float8
        - extract(epoch FROM statement_timestamp())::float8) AS due_in
FROM (
    SELECT job.*, place, sum(length(body)) OVER (ORDER BY place) - length(body) AS bytes_before
    FROM unnest($1::bigint[]) WITH ORDINALITY AS asked (seq, place),
        -- The limit leaves only the primary key, whatever the statistics say.
        LATERAL (SELECT * FROM goqueue_jobs WHERE seq = asked.seq LIMIT 1) AS job
) AS page
WHERE bytes_before < $2
ORDER BY place
