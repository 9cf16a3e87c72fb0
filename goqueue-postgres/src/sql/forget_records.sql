-- Deletes records. Returns how many are left, because they were changed after the snapshot.
--
-- The row of a record that was only inserted and expires, such as a step, is removed at once. Any other gets version -1
-- as in write_records.sql: releases before 0.1.7 would store it again if they replaced it while its row is being removed.
WITH locked AS MATERIALIZED (
    SELECT record.* FROM (
        -- The order of write_records.sql. Subqueries, for the reason given in next_due.sql.
        SELECT * FROM unnest((SELECT $1::text[]), (SELECT $2::text[])) AS asked (kind, id)
        ORDER BY kind COLLATE "C", id COLLATE "C"
    ) AS asked, LATERAL (
        SELECT ctid AS place, (replaces = -1 AND wakes_at IS NULL AND expires_at IS NOT NULL) IS TRUE AS is_only_inserted
        FROM goqueue_records WHERE kind = asked.kind AND id = asked.id FOR UPDATE
    ) AS record
), removed AS (
    DELETE FROM goqueue_records WHERE ctid = ANY (ARRAY(SELECT place FROM locked WHERE is_only_inserted))
    RETURNING 1
), marked AS (
    UPDATE goqueue_records SET version = -1, value = '', expires_at = statement_timestamp(), wakes_at = NULL, replaces = NULL
    WHERE ctid = ANY (ARRAY(SELECT place FROM locked WHERE NOT is_only_inserted))
    RETURNING 1
)
SELECT (SELECT count(*) FROM locked) - (SELECT count(*) FROM removed) - (SELECT count(*) FROM marked) AS changed
