-- Removes the rows of some partitions. Uses the primary key.
DELETE place FROM {prefix}_queue_offsets place FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND consumer_group IN ({groups}) AND partition_key IN ({partitions});
