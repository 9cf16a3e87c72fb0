-- Ends leases in any way, and returns those that were valid.
WITH lease AS MATERIALIZED (
    SELECT * FROM unnest($1::bigint[], $2::bigint[], $3::float8[], $4::text[], $5::text[])
        AS lease (seq, token, delay, error, reason)
), {end_leases}
SELECT seq, token FROM again UNION ALL SELECT seq, token FROM ended
