-- Returns when messages were published. Uses the primary key.
SELECT partition_key, published_at FROM {prefix}_queue_messages FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND ({ranges});
