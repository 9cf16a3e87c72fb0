-- Returns the records with these keys, in order.
SELECT version, value
-- Subqueries, for the reason given in next_due.sql.
FROM unnest((SELECT $1::text[]), (SELECT $2::text[])) WITH ORDINALITY AS asked (kind, id, place)
LEFT JOIN LATERAL (
    SELECT version, value FROM goqueue_records AS record
    WHERE record.kind = asked.kind AND record.id = asked.id
        AND version <> -1 AND (expires_at > statement_timestamp()) IS NOT FALSE
    -- Keeps a plan that was made for an empty table from reading all records.
    LIMIT 1
) AS record ON true
ORDER BY place
