-- The bytes in use, and a table of the program whose rowids VACUUM would change: one without a key or an index.
SELECT (page_count - freelist_count) * page_size, (
    SELECT own.name FROM sqlite_master AS own
    WHERE own.type = 'table' AND own.rootpage > 0 AND own.name NOT GLOB 'sqlite_*' AND own.name NOT GLOB 'goqueue_*'
        AND NOT EXISTS (SELECT 1 FROM pragma_table_info(own.name) WHERE pk > 0)
        AND NOT EXISTS (SELECT 1 FROM pragma_index_list(own.name))
)
FROM pragma_page_count, pragma_freelist_count, pragma_page_size
