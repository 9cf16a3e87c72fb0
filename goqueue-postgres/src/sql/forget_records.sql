-- Deletes records. Returns how many are left, because they were changed after the snapshot.
WITH locked AS MATERIALIZED (
    SELECT record.* FROM (
        -- The order of write_records.sql. Subqueries, for the reason given in next_due.sql.
        SELECT * FROM unnest((SELECT $1::text[]), (SELECT $2::text[])) AS asked (kind, id)
        ORDER BY kind COLLATE "C", id COLLATE "C"
    ) AS asked, LATERAL (
        SELECT ctid AS place FROM goqueue_records WHERE kind = asked.kind AND id = asked.id FOR UPDATE
    ) AS record
), removed AS (
    DELETE FROM goqueue_records WHERE ctid = ANY (ARRAY(SELECT place FROM locked))
    RETURNING 1
)
SELECT (SELECT count(*) FROM locked) - (SELECT count(*) FROM removed) AS changed
