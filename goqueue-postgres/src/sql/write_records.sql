-- Writes records, and returns the keys of those whose condition was met. `replaces` is the version to
-- replace, or null for any. A record that does not exist has version -1, and a deletion writes it.
--
-- All calls lock the rows in the same order, so that they never deadlock. A version is checked twice,
-- since a record may change between the snapshot and the lock.
INSERT INTO goqueue_records AS old (kind, id, version, value, expires_at, wakes_at, replaces)
SELECT kind, id, version, value, statement_timestamp() + make_interval(secs => expires_in),
    statement_timestamp() + make_interval(secs => wakes_in), replaces
FROM unnest($1::text[], $2::text[], $3::bigint[], $4::bytea[], $5::float8[], $6::float8[],
    $7::bigint[]) AS new (kind, id, version, value, expires_in, wakes_in, replaces)
WHERE replaces IS NULL OR replaces = -1 OR coalesce((
    SELECT record.version FROM goqueue_records AS record
    WHERE record.kind = new.kind AND record.id = new.id
        AND (expires_at > statement_timestamp()) IS NOT FALSE
), -1) IN (version, replaces)
ORDER BY kind COLLATE "C", id COLLATE "C"
ON CONFLICT (kind, id) DO UPDATE
SET version = excluded.version,
    value = excluded.value,
    replaces = excluded.replaces,
    -- Repeating a write does not change its times.
    expires_at = CASE old.version
        WHEN excluded.version THEN old.expires_at ELSE excluded.expires_at
    END,
    wakes_at = CASE old.version WHEN excluded.version THEN old.wakes_at ELSE excluded.wakes_at END
WHERE excluded.replaces IS NULL OR CASE
    WHEN old.expires_at <= statement_timestamp() THEN -1
    ELSE old.version
END IN (excluded.version, excluded.replaces)
RETURNING kind, id
