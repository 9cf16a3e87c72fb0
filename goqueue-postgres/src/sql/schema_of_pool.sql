-- Returns the schema in which this session finds or creates the tables, if the session has set its own search path.
SELECT (
    SELECT coalesce((SELECT nspname::text FROM pg_namespace JOIN pg_class ON relnamespace = pg_namespace.oid
        WHERE pg_class.oid = to_regclass('goqueue_jobs')), current_schema()::text)
    FROM pg_settings WHERE name = 'search_path' AND source = 'session'
)
