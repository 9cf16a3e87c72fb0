-- Removes messages. One lookup in the primary key per row of `gone`. A range or a list would also lock the row after it,
-- and so wait for an open transaction that has published to the next key.
-- `gone`: SELECT x'key' AS partition_key, 7 AS position UNION ALL SELECT …
DELETE message FROM ({gone}) gone STRAIGHT_JOIN {prefix}_queue_messages message FORCE INDEX (PRIMARY)
    ON message.topic = {topic} AND message.partition_key = gone.partition_key AND message.`offset` = gone.position;
