-- Like push.sql, for one job. Setting up `unnest` would take a fifth of the server's time for it.
INSERT INTO goqueue_jobs (queue, id, visible_after, ordering_key, body)
VALUES (
    ($1::text[])[1], ($2::text[])[1]::uuid, statement_timestamp() + make_interval(secs => ($3::float8[])[1]),
    ($4::text[])[1], ($5::bytea[])[1]
)
