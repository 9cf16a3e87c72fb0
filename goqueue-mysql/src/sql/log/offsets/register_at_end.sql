-- Sets a new group's offsets to the heads of the partitions with messages. Scans a range of `pending`.
INSERT INTO {prefix}_queue_offsets (topic, consumer_group, partition_key, last_offset, done_offset)
SELECT {topic}, {group}, stored_key, head, head FROM (
    SELECT partition_key AS stored_key, last_offset AS head FROM {prefix}_queue_offsets {by_pending}
    WHERE topic = {topic} AND has_key = 1 AND consumer_group = '' AND pending >= 0
) own
ON DUPLICATE KEY UPDATE last_offset = VALUES(last_offset), done_offset = VALUES(done_offset);
