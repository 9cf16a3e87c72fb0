-- Returns a page of the partitions without messages. Scans a range of `pending` in order; both servers sort if
-- ORDER BY names `pending`.
SELECT partition_key FROM {prefix}_queue_offsets {by_pending}
WHERE topic = {topic} AND has_key = 1 AND consumer_group = '' AND pending IS NULL AND partition_key > {partition}
ORDER BY partition_key LIMIT {limit};
