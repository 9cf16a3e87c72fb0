-- Returns the current offsets of messages, even in a transaction with an old snapshot. Uses `ids`.
-- `ids`: (partition_key = x'key' AND id IN (x'id', …)) OR …
SELECT partition_key, id, `offset` FROM {prefix}_queue_messages FORCE INDEX (ids)
WHERE topic = {topic} AND ({ids}) LOCK IN SHARE MODE;
