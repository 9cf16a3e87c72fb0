-- Locks and returns a group's offsets in a partition. Uses the primary key.
SELECT last_offset, done_offset FROM {prefix}_queue_offsets
WHERE topic = {topic} AND consumer_group = {group} AND partition_key = {partition} FOR UPDATE;
