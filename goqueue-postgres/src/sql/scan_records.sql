-- Returns a page of the records that have not expired, after the one with kind $1 and id $2.
SELECT kind, id, version, value, date_part('epoch', expires_at - statement_timestamp()) AS expires_in,
    date_part('epoch', wakes_at - statement_timestamp()) AS wakes_in
FROM goqueue_records
WHERE (kind, id) > ($1, $2) AND version <> -1 AND (expires_at > statement_timestamp()) IS NOT FALSE
ORDER BY kind, id
LIMIT $3
