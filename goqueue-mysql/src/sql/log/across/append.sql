-- Appends messages to their partitions. Fails if an id already exists.
-- `rows`: ('topic', x'key', offset, x'id', published at, visible after, x'metadata', x'payload').
INSERT INTO {prefix}_queue_messages
    (topic, partition_key, `offset`, id, published_at, visible_after, metadata, payload)
VALUES {rows};
