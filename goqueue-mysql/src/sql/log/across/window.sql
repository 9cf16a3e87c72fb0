-- Returns the next messages of a topic, with their age and their state in each group. Scans a range of the primary key in order.
-- `states`: state.sql for each group, each after a comma. One statement reads them all, so no fetch comes between a
-- group's cursor and its open messages.
SELECT partition_key, `offset`, published_at + {retention} < {now} AS is_old,
    GREATEST(published_at, visible_after) + {retention} < {now} AS is_expired, CONCAT('' {states}) AS states
FROM {prefix}_queue_messages message FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND (partition_key > {partition} OR (partition_key = {partition} AND `offset` > {offset}))
ORDER BY topic, partition_key, `offset` LIMIT {limit};
