-- Tells groups the heads of partitions. A partition that already waits keeps its place in the line.
-- Uses the primary key.
-- `rows`: ('topic', 'group', x'key', 0, 0, head, time), by group and key. A new row starts at offset 0, so its
-- group reads from the oldest message. A tail that was read earlier could skip messages, since the offsets of a forgotten
-- key start again.
INSERT INTO {prefix}_queue_offsets
    (topic, consumer_group, partition_key, last_offset, done_offset, announced_offset, since)
VALUES {rows} ON DUPLICATE KEY UPDATE
    since = IF(announced_offset > done_offset, LEAST(since, VALUES(since)), VALUES(since)),
    announced_offset = GREATEST(announced_offset, VALUES(announced_offset));
