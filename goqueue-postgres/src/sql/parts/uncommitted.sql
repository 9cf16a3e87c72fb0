-- Whether this transaction has written the row: it sees no other row whose writer is in progress. After a savepoint, `xmin` is a later id
-- than that of the transaction. It has only 32 bits, and the status of an id that has not been assigned yet is an error.
AND (
    SELECT CASE WHEN later < 1000000 THEN pg_xact_status((own + later)::text::xid8) = 'in progress' END
    FROM CAST(pg_current_xact_id()::text AS bigint) AS own, CAST((xmin::text::bigint - own) & 4294967295 AS bigint) AS later
)
