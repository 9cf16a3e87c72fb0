-- Writes records, and returns the keys of those whose condition was met. `replaces` is the version to
-- replace, or null for any. A record that does not exist has version -1, and a deletion writes it.
--
-- All calls lock the rows in the same order, so that they never deadlock. A version is checked twice,
-- since a record may change between the snapshot and the lock.
INSERT INTO goqueue_records AS old (kind, id, version, value, expires_at, wakes_at, replaces)
SELECT kind, id, version, value, statement_timestamp() + make_interval(secs => expires_in),
    statement_timestamp() + make_interval(secs => wakes_in), replaces
FROM (
    -- Subqueries, for the reason given in next_due.sql. The offset keeps the checks from running before the sort.
    SELECT * FROM unnest(
        (SELECT $1::text[]), (SELECT $2::text[]), (SELECT $3::bigint[]), (SELECT $4::bytea[]),
        (SELECT $5::float8[]), (SELECT $6::float8[]), (SELECT $7::bigint[])
    ) AS new (kind, id, version, value, expires_in, wakes_in, replaces)
    ORDER BY kind COLLATE "C", id COLLATE "C" OFFSET 0
) AS new
WHERE CASE
    WHEN replaces IS NULL OR replaces = -1 THEN true
    -- A deletion needs no lock, since it restores nothing.
    WHEN version = -1 THEN coalesce((
        SELECT record.version FROM goqueue_records AS record
        WHERE record.kind = new.kind AND record.id = new.id AND (expires_at > statement_timestamp()) IS NOT FALSE
    ), -1) IN (-1, replaces)
    ELSE EXISTS (
        SELECT FROM goqueue_records AS record
        WHERE record.kind = new.kind AND record.id = new.id AND (expires_at > statement_timestamp()) IS NOT FALSE
            AND record.version IN (new.version, new.replaces)
        -- If forget_records.sql deleted the row after this check, the write would store it again.
        FOR NO KEY UPDATE
    )
END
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
