-- Returns those partitions whose first message was published before the retention, or that have none. One lookup in
-- the messages' primary key per partition.
SELECT place.partition_key FROM {prefix}_queue_offsets place FORCE INDEX (PRIMARY)
WHERE place.topic = {topic} AND place.consumer_group = '' AND place.partition_key IN ({partitions})
    AND {now} > {retention} + COALESCE((
        SELECT message.published_at FROM {prefix}_queue_messages message FORCE INDEX (PRIMARY)
        WHERE message.topic = {topic} AND message.partition_key = place.partition_key
            AND message.`offset` > place.done_offset
        ORDER BY message.topic, message.partition_key, message.`offset` LIMIT 1), 0);
