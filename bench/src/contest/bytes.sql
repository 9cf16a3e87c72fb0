-- The size of a table and its indexes.
SELECT CAST(data_length + index_length AS UNSIGNED) FROM information_schema.tables
WHERE table_schema = DATABASE() AND table_name = ?
