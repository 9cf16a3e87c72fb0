-- Returns messages by offset. Uses the primary key.
-- `places`: (partition_key IN (…) AND `offset` IN (…)) OR …
SELECT partition_key, `offset`, id, published_at, metadata, payload, {now} AS now_ms
FROM {prefix}_queue_messages FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND ({places}) ORDER BY partition_key, `offset`;
