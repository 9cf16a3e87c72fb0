-- Stores one job and returns its id, unless its unique key is taken. The caller's connection plans a statement each time, and
-- this takes less than half the time of `push_until_started.sql`.
INSERT INTO goqueue_jobs (queue, id, visible_after, ordering_key, unique_key, body)
SELECT ($1::text[])[1], ($2::text[])[1]::uuid, statement_timestamp() + make_interval(secs => ($3::float8[])[1]),
    ($4::text[])[1], ($6::text[])[1], ($5::bytea[])[1]
-- At a higher level, a conflict is an error if a worker has claimed the other job since the snapshot.
WHERE current_setting('transaction_isolation') = 'read committed'
ON CONFLICT (queue, unique_key) WHERE unique_key IS NOT NULL DO NOTHING
RETURNING id::text AS value
