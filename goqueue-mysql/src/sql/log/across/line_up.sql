-- Gives all visible messages that were fetched before the same time, so that `due` has them in
-- the order of their offsets. Scans ranges of `due`.
-- On MariaDB, an UPDATE would also lock the row after each range, which belongs to the next partition
-- key. So this is an INSERT, whose SELECT locks no row. Each row exists already, and is only updated.
INSERT INTO {prefix}_queue_delivery_state
    (topic, partition_key, consumer_group, `offset`, kind, attempt, receipt, visible_after)
SELECT topic, partition_key, consumer_group, `offset`, kind, attempt, receipt, 0
FROM {prefix}_queue_delivery_state visible FORCE INDEX (due)
WHERE topic = {topic} AND partition_key IN ({partitions}) AND consumer_group = {group}
    AND kind = 1 AND visible_after BETWEEN 1 AND {at}
ON DUPLICATE KEY UPDATE {prefix}_queue_delivery_state.visible_after = 0;
