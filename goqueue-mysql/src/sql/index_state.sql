-- Returns whether the index `by_id` exists, and whether building it would take long.
SELECT EXISTS (
    SELECT 1 FROM information_schema.STATISTICS
    WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = '{prefix}_jobs' AND INDEX_NAME = 'by_id'
) AS is_built, COALESCE((SELECT MAX(seq) - MIN(seq) FROM {prefix}_jobs), 0) > 10000 AS is_large;
