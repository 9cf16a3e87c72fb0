-- Returns the first messages after an offset, and whether they have expired. Skips delayed messages that have not.
-- Scans a range of the primary key in order.
-- `is_open`: is_open.sql for each group, joined by OR.
SELECT `offset`, published_at + {retention} < {now} AS is_expired, ({is_open}) AS is_open
FROM {prefix}_queue_messages message FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND partition_key = {partition} AND `offset` > {offset}
    AND (visible_after = 0 OR visible_after + {retention} < {now} OR published_at + {retention} >= {now})
ORDER BY topic, partition_key, `offset` LIMIT {limit};
