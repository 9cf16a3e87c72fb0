-- Creates and locks the row that serializes collecting and registering groups.
INSERT INTO {prefix}_queue_offsets (topic, consumer_group, partition_key, last_offset, done_offset)
VALUES ({topic}, '', '', 0, 0) ON DUPLICATE KEY UPDATE last_offset = 0;
