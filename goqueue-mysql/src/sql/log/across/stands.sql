-- Returns the offsets of all groups in some partitions. Uses the primary key.
SELECT consumer_group, partition_key, last_offset, done_offset, announced_offset
FROM {prefix}_queue_offsets FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND consumer_group IN ({groups}) AND partition_key IN ({partitions});
