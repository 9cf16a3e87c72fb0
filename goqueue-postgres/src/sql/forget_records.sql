-- Deletes records outright. Returns how many are left, because they were changed after the snapshot.
WITH locked AS MATERIALIZED (
    SELECT record.ctid FROM (
        -- The order of write_records.sql. Subqueries, for the reason given in next_due.sql.
        SELECT * FROM unnest((SELECT $1::text[]), (SELECT $2::text[])) AS asked (kind, id)
        ORDER BY kind COLLATE "C", id COLLATE "C"
    ) AS asked, LATERAL (
        SELECT ctid FROM goqueue_records WHERE kind = asked.kind AND id = asked.id FOR UPDATE
    ) AS record
), deleted AS (
    DELETE FROM goqueue_records WHERE ctid = ANY (ARRAY(TABLE locked)) RETURNING 1
)
SELECT (SELECT count(*) FROM locked) - (SELECT count(*) FROM deleted) AS changed
