-- An expression: whether `message` is open in a group. Uses the primary key.
EXISTS (SELECT 1 FROM {prefix}_queue_delivery_state state FORCE INDEX (PRIMARY)
    WHERE state.topic = {topic} AND state.partition_key = message.partition_key
        AND state.consumer_group = {group} AND state.`offset` = message.`offset`)
