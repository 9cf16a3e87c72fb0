-- Returns those partitions in which a group has acked since a time, and those that are leased. Uses the primary keys.
SELECT partition_key FROM {prefix}_queue_offsets FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND consumer_group IN ({groups}) AND partition_key IN ({partitions}) AND since > {at};
SELECT partition_key FROM {prefix}_queue_partition_leases FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND consumer_group IN ({groups}) AND partition_key IN ({partitions}) AND expires_at > {now};
