-- Returns those partitions that have a message. One lookup in each primary key per partition.
SELECT own.partition_key FROM {prefix}_queue_offsets own FORCE INDEX (PRIMARY)
WHERE own.topic = {topic} AND own.consumer_group = '' AND own.partition_key IN ({partitions})
    AND (SELECT 1 FROM {prefix}_queue_messages message FORCE INDEX (PRIMARY)
        WHERE message.topic = {topic} AND message.partition_key = own.partition_key LIMIT 1) IS NOT NULL;
