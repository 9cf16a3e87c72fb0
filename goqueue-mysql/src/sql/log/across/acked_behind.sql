-- Returns the messages in these ranges that are open in no group. Scans ranges of the primary key.
-- `is_open`: is_open.sql for each group, joined by OR.
SELECT partition_key, `offset` FROM {prefix}_queue_messages message FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND ({ranges}) AND IF({is_open}, 0, 1) LIMIT {limit};
