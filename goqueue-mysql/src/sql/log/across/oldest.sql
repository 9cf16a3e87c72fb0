-- Returns the partitions whose first message has expired. One lookup in the messages' primary key
-- per partition with messages.
SELECT place.partition_key FROM {prefix}_queue_offsets place
WHERE place.topic = {topic} AND place.consumer_group = '' AND place.partition_key > ''
    AND place.last_offset > place.done_offset AND {now} > {retention} + (
        SELECT GREATEST(message.published_at, message.visible_after)
        FROM {prefix}_queue_messages message
        WHERE message.topic = {topic} AND message.partition_key = place.partition_key
            AND message.`offset` > place.done_offset
        ORDER BY message.`offset` LIMIT 1);
