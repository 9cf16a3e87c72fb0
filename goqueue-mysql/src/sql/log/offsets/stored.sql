-- Returns a page of the partitions with messages. Scans a range of `pending` in order.
-- `after`: empty, or where the page starts. `at`: 0 for those whose head is not announced.
SELECT partition_key, last_offset, done_offset, announced_offset, kept_offset, since, pending
FROM {prefix}_queue_offsets {by_pending}
WHERE topic = {topic} AND has_key = 1 AND consumer_group = '' AND pending <= {at} {after}
ORDER BY pending, partition_key LIMIT {limit};
