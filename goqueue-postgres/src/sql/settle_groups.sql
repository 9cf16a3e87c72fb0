-- Like settle.sql, and passes on the places of the jobs that leave a group, which $6 names.
WITH locked AS MATERIALIZED (
    SELECT goqueue_lock_groups(array_remove($6::text[], NULL)) AS keys, set_config('goqueue.pass_place', 'off', true)
), lease AS MATERIALIZED (
    SELECT lease.* FROM locked, unnest($1::bigint[], $2::bigint[], $3::float8[], $4::text[], $5::text[], $6::text[])
        AS lease (seq, token, delay, error, reason, leaves)
), {end_leases}, settled AS MATERIALIZED (
    SELECT seq, token FROM again UNION ALL SELECT seq, token FROM ended
)
-- The count makes all changes happen first.
SELECT * FROM settled
WHERE (SELECT goqueue_fill_groups(keys, false) FROM locked WHERE (SELECT count(*) FROM settled) > 0)
