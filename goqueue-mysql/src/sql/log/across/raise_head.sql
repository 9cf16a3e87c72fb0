-- Assigns offsets in one partition, and locks it until the commit. LAST_INSERT_ID() then returns
-- the last offset. Uses the primary key.
INSERT INTO {prefix}_queue_offsets (topic, consumer_group, partition_key, last_offset, done_offset)
VALUES ({topic}, '', {partition}, LAST_INSERT_ID({count}), 0)
ON DUPLICATE KEY UPDATE last_offset = LAST_INSERT_ID(last_offset + {count});
