-- Stores one job with `unique_until_started` and returns its id, unless its key is taken or busy. The caller's connection
-- plans a statement each time, so this shortcut is much faster than `try_keys.sql` and `push_unique.sql`.
INSERT INTO goqueue_jobs (queue, id, visible_after, ordering_key, unique_key, body)
SELECT queue, ($2::text[])[1]::uuid, statement_timestamp() + make_interval(secs => ($3::float8[])[1]),
    ($4::text[])[1], unique_key, ($5::bytea[])[1]
FROM (SELECT ($1::text[])[1] AS queue, ($6::text[])[1] AS unique_key) AS new
-- At a higher level, a conflict is an error if a worker has claimed the other job since the snapshot.
WHERE current_setting('transaction_isolation') = 'read committed' AND {try_key}
ON CONFLICT (queue, unique_key) WHERE unique_key IS NOT NULL DO NOTHING
RETURNING id::text AS value
