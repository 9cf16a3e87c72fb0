-- Fails at once if one of these partitions is locked. Uses the primary key.
SELECT last_offset FROM {prefix}_queue_offsets FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND consumer_group = '' AND partition_key IN ({partitions}) FOR UPDATE NOWAIT;
