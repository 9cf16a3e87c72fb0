-- Combines raise_heads.sql and heads.sql on servers that support RETURNING.
INSERT INTO {prefix}_queue_offsets (topic, consumer_group, partition_key, last_offset, done_offset)
VALUES {rows} ON DUPLICATE KEY UPDATE last_offset = last_offset + VALUES(last_offset)
RETURNING partition_key, last_offset, {now} AS now_ms;
