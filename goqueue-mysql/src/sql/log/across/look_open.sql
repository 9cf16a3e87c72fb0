-- Returns when the open messages of some partitions become visible: one entry of `due` per column.
-- MySQL sorts unless ORDER BY names the whole key.
-- `takeovers`: the partitions for which the messages in flight matter, or NULL. With `is_serial`, messages
-- that wait for a retry count as in flight.
SELECT place.partition_key,
    (SELECT visible_after FROM {prefix}_queue_delivery_state FORCE INDEX (due)
        WHERE topic = {topic} AND partition_key = place.partition_key AND consumer_group = {group}
            AND kind = 0
        ORDER BY topic, partition_key, consumer_group, kind, visible_after LIMIT 1) AS first_new,
    (SELECT visible_after FROM {prefix}_queue_delivery_state FORCE INDEX (due)
        WHERE topic = {topic} AND partition_key = place.partition_key AND consumer_group = {group}
            AND kind = 1
        ORDER BY topic, partition_key, consumer_group, kind, visible_after LIMIT 1) AS first_again,
    (SELECT visible_after FROM {prefix}_queue_delivery_state FORCE INDEX (due)
        WHERE topic = {topic} AND partition_key = place.partition_key AND consumer_group = {group}
            AND kind = 2
        ORDER BY topic, partition_key, consumer_group, kind, visible_after LIMIT 1) AS first_held,
    (SELECT visible_after FROM {prefix}_queue_delivery_state FORCE INDEX (due)
        WHERE topic = {topic} AND partition_key = place.partition_key AND consumer_group = {group}
            AND kind = 2
        ORDER BY topic DESC, partition_key DESC, consumer_group DESC, kind DESC, visible_after DESC LIMIT 1) AS last_held,
    IF(place.partition_key IN ({takeovers}), (
        SELECT MAX(visible_after) FROM {prefix}_queue_delivery_state FORCE INDEX (due)
        WHERE topic = {topic} AND partition_key = place.partition_key AND consumer_group = {group}
            AND kind = 1 AND (receipt <> 0 OR {is_serial})), NULL) AS last_in_flight
FROM {prefix}_queue_offsets place FORCE INDEX (PRIMARY)
WHERE place.topic = {topic} AND place.consumer_group = {group} AND place.partition_key IN ({partitions});
