-- Returns the lag of a group in some partitions. Uses the primary keys.
-- `unacked`, `oldest`: lag_unacked.sql and lag_oldest.sql.
SELECT own.partition_key, CAST({unacked} AS UNSIGNED) AS unacked, {now} - {oldest} AS age
FROM {prefix}_queue_offsets own FORCE INDEX (PRIMARY)
LEFT JOIN {prefix}_queue_offsets place FORCE INDEX (PRIMARY)
    ON place.topic = {topic} AND place.consumer_group = {group} AND place.partition_key = own.partition_key
LEFT JOIN {prefix}_queue_messages unread FORCE INDEX (PRIMARY)
    ON unread.topic = {topic} AND unread.partition_key = own.partition_key
    AND unread.`offset` = GREATEST(own.done_offset, COALESCE(place.last_offset, 0)) + 1
WHERE own.topic = {topic} AND own.consumer_group = '' AND own.partition_key IN ({partitions});
