-- Returns the schema with the tables, and the first one of the search path. `to_regclass` would not find
-- a table that another program created while this one waited for the lock.
SELECT current_schema()::text AS first, (
    SELECT nspname::text FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE relname = 'goqueue_schema' AND nspname = ANY (current_schemas(false))
    ORDER BY array_position(current_schemas(false), nspname)
    LIMIT 1
) AS found
