-- Returns the lowest watermark per partition; the row of '' counts the groups. Reads the rows of
-- all groups on the topic.
SELECT partition_key, COUNT(*) AS consumer_groups, MIN(done_offset) AS floor
FROM {prefix}_queue_offsets WHERE topic = {topic} AND consumer_group > '' GROUP BY partition_key;
