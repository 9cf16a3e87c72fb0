-- Returns a group's messages that wait for a retry, from a partition key on. Scans a range of the primary key in order.
SELECT partition_key, `offset` FROM {prefix}_queue_delivery_state FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND partition_key >= {partition} AND consumer_group = {group}
    AND kind = 1 AND receipt = 0 AND visible_after > {now}
ORDER BY topic, partition_key LIMIT {limit};
