-- Opens the messages that the cursors pass: visible ones as fetched, the others until they become
-- visible. Scans ranges of the messages' primary key.
INSERT INTO {prefix}_queue_delivery_state
    (topic, partition_key, consumer_group, `offset`, kind, attempt, receipt, visible_after, unconfirmed)
SELECT topic, partition_key, {group}, `offset`, visible_after <= {at}, visible_after <= {at},
    IF(visible_after <= {at}, {receipt}, 0), IF(visible_after <= {at}, {now} + {visibility}, visible_after),
    {receipt}
FROM {prefix}_queue_messages message FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND ({ranges})
ON DUPLICATE KEY UPDATE kind = VALUES(kind), receipt = VALUES(receipt),
    visible_after = VALUES(visible_after);
