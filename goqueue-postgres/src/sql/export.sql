-- Returns up to $4 jobs and about $5 bytes of a queue in rows $2 to $3, in the order of their pushes.
SELECT seq, id::text, ordering_key, unique_key, body, attempt > 0 AS has_attempts,
    token IS NOT NULL AND visible_after > statement_timestamp() AS is_running,
    (extract(epoch FROM coalesce(nullif(visible_after, 'infinity'), due_at, statement_timestamp()))::float8
        - extract(epoch FROM statement_timestamp())::float8) AS due_in
FROM (
    SELECT *, sum(length(body)) OVER (ORDER BY seq) - length(body) AS bytes_before
    FROM goqueue_jobs
    -- The concatenation leaves only the primary key, whatever the statistics say.
    WHERE queue || '' = $1 AND seq BETWEEN $2 AND $3
    ORDER BY seq
    LIMIT $4
) AS page
WHERE bytes_before < $5
ORDER BY seq
