-- Returns the head of each partition with messages, and the offset before its messages since a time. Scans a range
-- of `pending`, and for each partition its messages since that time, backwards.
-- `at`: the time, or 0 for all messages.
SELECT own.partition_key, own.last_offset, CAST(COALESCE(IF({at} > 0, (
    SELECT message.`offset` FROM {prefix}_queue_messages message FORCE INDEX (PRIMARY)
    WHERE message.topic = {topic} AND message.partition_key = own.partition_key AND message.published_at < {at}
    ORDER BY message.topic DESC, message.partition_key DESC, message.`offset` DESC LIMIT 1), NULL),
    own.done_offset) AS UNSIGNED) AS earlier
FROM {prefix}_queue_offsets own {by_pending}
WHERE own.topic = {topic} AND own.has_key = 1 AND own.consumer_group = '' AND own.pending >= 0;
