-- Removes the delivery state of deleted messages in every group. Scans the partition's range of the
-- primary key.
DELETE FROM {prefix}_queue_delivery_state
WHERE topic = {topic} AND partition_key = {partition} AND `offset` IN ({offsets});
