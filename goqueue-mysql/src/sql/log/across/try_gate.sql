-- Locks the row that serializes collections, unless it is locked. Uses the primary key.
SELECT 1 FROM {prefix}_queue_offsets
WHERE topic = {topic} AND consumer_group = '' AND partition_key = '' FOR UPDATE SKIP LOCKED;
SELECT 1 FROM {prefix}_queue_offsets
WHERE topic = {topic} AND consumer_group = '' AND partition_key = '';
