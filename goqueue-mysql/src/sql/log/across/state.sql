-- An expression: whether `message` is unread (u), open (o) or acked (a) in a group. Uses the primary keys.
CASE WHEN message.`offset` > COALESCE((SELECT place.last_offset FROM {prefix}_queue_offsets place FORCE INDEX (PRIMARY)
        WHERE place.topic = {topic} AND place.consumer_group = {group}
            AND place.partition_key = message.partition_key), 0) THEN 'u'
    WHEN EXISTS (SELECT 1 FROM {prefix}_queue_delivery_state state FORCE INDEX (PRIMARY)
        WHERE state.topic = {topic} AND state.partition_key = message.partition_key
            AND state.consumer_group = {group} AND state.`offset` = message.`offset`) THEN 'o'
    ELSE 'a' END
