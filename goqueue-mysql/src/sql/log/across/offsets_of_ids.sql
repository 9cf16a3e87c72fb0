-- Returns the offsets of messages. Uses `ids`.
-- `lock`: nothing, or LOCK IN SHARE MODE to read past the snapshot of a transaction.
-- `ids`: (partition_key = x'key' AND id IN (x'id', …)) OR …
-- The LIMIT overrides the `sql_select_limit` of the caller's session.
SELECT partition_key, id, `offset` FROM {prefix}_queue_messages FORCE INDEX (ids)
WHERE topic = {topic} AND ({ids}) LIMIT 1000000000 {lock};
