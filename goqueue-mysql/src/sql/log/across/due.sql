-- Returns visible open messages, the first of each kind, with their content. Scans ranges of `due`
-- in order, with one lookup in the messages' primary key per row.
-- The index breaks ties by offset, the rest of the primary key. MySQL sorts if the statement names it.
SELECT due.`offset`, due.attempt, due.receipt, message.partition_key, message.id, message.published_at,
    message.metadata, message.payload
FROM (
    SELECT `offset`, attempt, receipt FROM (
        (SELECT `offset`, attempt, receipt FROM {prefix}_queue_delivery_state FORCE INDEX (due)
            WHERE topic = {topic} AND partition_key = {partition} AND consumer_group = {group}
            AND kind = 0 AND visible_after <= {at} ORDER BY visible_after LIMIT {limit_new})
        UNION ALL
        (SELECT `offset`, attempt, receipt FROM {prefix}_queue_delivery_state FORCE INDEX (due)
            WHERE topic = {topic} AND partition_key = {partition} AND consumer_group = {group}
            AND kind = 1 AND visible_after <= {at} ORDER BY visible_after LIMIT {limit})
        UNION ALL
        (SELECT `offset`, attempt, receipt FROM {prefix}_queue_delivery_state FORCE INDEX (due)
            WHERE topic = {topic} AND partition_key = {partition} AND consumer_group = {group}
            AND kind = 2 AND visible_after <= {at} ORDER BY visible_after LIMIT {limit})
    ) every_kind ORDER BY `offset` LIMIT {limit}
) due
LEFT JOIN {prefix}_queue_messages message
    ON message.topic = {topic} AND message.partition_key = {partition}
    AND message.`offset` = due.`offset`
ORDER BY due.`offset`;
