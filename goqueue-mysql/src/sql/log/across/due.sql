-- Returns visible open messages, the first of each kind, with the columns of unread.sql. Scans ranges
-- of `due` in order, with one lookup in the messages' primary key per row.
-- The index breaks ties by offset, the rest of the primary key. MySQL sorts if the statement names it.
-- `new_at`: the same as `at`, or 0 to select only the released messages among those of kind 0, and no delayed ones.
SELECT due.`offset`, due.attempt - (due.unconfirmed <=> due.receipt) AS attempt,
    due.timeouts + (due.receipt <> 0) AS timeouts,
    CAST(due.receipt <> 0 AND NOT (due.unconfirmed <=> due.receipt) AS UNSIGNED) AS interrupted,
    message.partition_key, id, published_at, LENGTH(payload) + COALESCE(LENGTH(metadata), 0) AS size,
    IF(LENGTH(payload) + LENGTH(metadata) <= {inline}, metadata, NULL) AS metadata,
    IF(LENGTH(payload) + COALESCE(LENGTH(metadata), 0) <= {inline}, payload, NULL) AS payload
FROM (
    SELECT `offset`, attempt, receipt, unconfirmed, timeouts FROM (
        (SELECT `offset`, attempt, receipt, unconfirmed, timeouts FROM {prefix}_queue_delivery_state FORCE INDEX (due)
            WHERE topic = {topic} AND partition_key = {partition} AND consumer_group = {group}
            AND kind = 0 AND visible_after <= {new_at} ORDER BY visible_after LIMIT {limit})
        UNION ALL
        (SELECT `offset`, attempt, receipt, unconfirmed, timeouts FROM {prefix}_queue_delivery_state FORCE INDEX (due)
            WHERE topic = {topic} AND partition_key = {partition} AND consumer_group = {group}
            AND kind = 1 AND visible_after <= {at} ORDER BY visible_after LIMIT {limit})
        UNION ALL
        (SELECT `offset`, attempt, receipt, unconfirmed, timeouts FROM {prefix}_queue_delivery_state FORCE INDEX (due)
            WHERE topic = {topic} AND partition_key = {partition} AND consumer_group = {group}
            AND kind = 2 AND visible_after <= {at} ORDER BY visible_after LIMIT {limit})
    ) every_kind ORDER BY `offset` LIMIT {limit}
) due
LEFT JOIN {prefix}_queue_messages message FORCE INDEX (PRIMARY)
    ON message.topic = {topic} AND message.partition_key = {partition}
    AND message.`offset` = due.`offset`
ORDER BY due.`offset`;
