-- Returns a page of a topic's messages, the last published first. Scans the topic, and sorts only its keys.
SELECT message.partition_key, message.`offset`, message.id, message.published_at, message.metadata, message.payload
FROM (
    SELECT partition_key, `offset` FROM {prefix}_queue_messages WHERE topic = {topic}
    ORDER BY published_at DESC, partition_key DESC, `offset` DESC LIMIT {limit} OFFSET {skip}) newest
STRAIGHT_JOIN {prefix}_queue_messages message FORCE INDEX (PRIMARY)
    ON message.topic = {topic} AND message.partition_key = newest.partition_key AND message.`offset` = newest.`offset`
ORDER BY message.published_at DESC, message.partition_key DESC, message.`offset` DESC;
