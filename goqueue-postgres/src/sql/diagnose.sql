-- Returns what may keep the server from storing jobs safely and claiming them quickly.
SELECT
    extract(epoch FROM clock_timestamp())::float8 AS now,
    pg_is_in_recovery() OR current_setting('default_transaction_read_only')::boolean
        AS is_read_only,
    current_setting('fsync')::boolean AS has_fsync,
    current_setting('synchronous_commit') AS synchronous_commit,
    current_setting('autovacuum')::boolean AS has_autovacuum,
    current_setting('max_connections')::integer AS max_connections,
    (
        -- Of other roles, a user without `pg_read_all_stats` sees only that there is a transaction.
        SELECT count(*) FROM pg_stat_activity
        WHERE coalesce(backend_xmin, backend_xid) IS NOT NULL AND backend_type IS NULL
            AND usesysid IS NOT NULL AND datname = current_database()
    ) AS hidden,
    (
        SELECT min(gid) FROM pg_prepared_xacts
        WHERE database = current_database() AND prepared < now() - interval '10 minutes'
    ) AS prepared,
    old.pid,
    extract(epoch FROM clock_timestamp() - old.xact_start)::float8 AS age,
    (
        SELECT string_agg(DISTINCT right_name, ', ')
        FROM pg_class, unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS right_name
        WHERE relkind = 'r' AND starts_with(relname, 'goqueue_') AND pg_table_is_visible(oid)
            AND (relname <> 'goqueue_schema' OR right_name = 'SELECT')
            AND NOT has_table_privilege(oid, right_name)
    ) AS missing_rights,
    (
        -- The server leaves such a schema out of the search path, so its tables seem to be missing.
        SELECT min(name) FROM pg_class, cast(relnamespace::regnamespace AS text) AS name
        WHERE relname = 'goqueue_jobs' AND to_regclass('goqueue_jobs') IS NULL
            AND name = ANY (regexp_split_to_array(current_setting('search_path'), '\s*,\s*'))
            AND NOT has_schema_privilege(relnamespace, 'USAGE')
    ) AS denied_schema,
    (
        -- As in `may_number.sql`.
        SELECT name FROM pg_get_serial_sequence(to_regclass('goqueue_jobs')::text, 'seq') AS name
        WHERE NOT has_sequence_privilege(name, 'USAGE, UPDATE')
    ) AS denied_sequence
FROM (VALUES (1)) AS one
LEFT JOIN (
    SELECT pid, xact_start FROM pg_stat_activity
    WHERE coalesce(backend_xmin, backend_xid) IS NOT NULL AND pid <> pg_backend_pid()
        AND backend_type = 'client backend'
    ORDER BY xact_start
    LIMIT 1
) AS old ON true
