-- Returns whether a group is registered on a topic. Uses the primary key.
SELECT 1 FROM {prefix}_queue_offsets
WHERE topic = {topic} AND consumer_group = {group} AND partition_key = '';
