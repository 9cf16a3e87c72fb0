-- An expression: since when the first message of lag_unacked.sql has waited. It is the first open one, or else
-- `unread`, the message after the cursor. Only if that was deleted are the partition's messages scanned.
CAST(COALESCE(
    IF(place.last_offset > place.done_offset, (
        SELECT GREATEST(message.published_at, message.visible_after)
        FROM {prefix}_queue_delivery_state state FORCE INDEX (PRIMARY)
        STRAIGHT_JOIN {prefix}_queue_messages message FORCE INDEX (PRIMARY)
            ON message.topic = {topic} AND message.partition_key = state.partition_key
            AND message.`offset` = state.`offset`
        WHERE state.topic = {topic} AND state.partition_key = own.partition_key
            AND state.consumer_group = {group} AND (state.kind > 0 OR state.visible_after <= {now})
        ORDER BY state.topic, state.partition_key, state.consumer_group, state.`offset` LIMIT 1), NULL),
    GREATEST(unread.published_at, IF(unread.visible_after <= {now}, unread.visible_after, 0)),
    IF(own.last_offset > COALESCE(place.last_offset, 0), (
        SELECT later.published_at FROM {prefix}_queue_messages later FORCE INDEX (PRIMARY)
        WHERE later.topic = {topic} AND later.partition_key = own.partition_key
            AND later.`offset` > COALESCE(place.last_offset, 0)
        ORDER BY later.topic, later.partition_key, later.`offset` LIMIT 1), NULL)
) AS SIGNED)
