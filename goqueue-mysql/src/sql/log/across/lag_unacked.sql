-- An expression: the messages that a group has not acked, given the partition's row `own` and the group's row `place`.
-- Those are the unread ones, and the open ones except for delayed messages that are not visible yet.
(own.last_offset - LEAST(own.last_offset, GREATEST(own.done_offset, COALESCE(place.last_offset, 0)))
    + IF(place.last_offset > place.done_offset, (
        SELECT COUNT(*) FROM {prefix}_queue_delivery_state state FORCE INDEX (PRIMARY)
        WHERE state.topic = {topic} AND state.partition_key = own.partition_key
            AND state.consumer_group = {group} AND (state.kind > 0 OR state.visible_after <= {now})), 0))
