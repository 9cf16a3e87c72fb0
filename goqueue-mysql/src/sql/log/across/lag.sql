-- Returns the lag of a group. Scans ranges of `pending`: the partitions that wait for the group, and
-- those that it has not been told of. Makes three lookups in primary keys for each.
-- `unacked`, `oldest`: lag_unacked.sql and lag_oldest.sql.
-- `at`: 0 if the group has been told of all announced heads.
-- Index entries that InnoDB has not purged yet make the ranges look large, and the server then reads all
-- keys of the topic. Comparing the topic with >= and <= rules out a lookup by topic alone. Reading
-- `listed.done_offset`, which is not in the index, rules out a scan of the whole index.
SELECT COUNT(NULLIF({unacked} > 0, 0)) AS behind, CAST(COALESCE(SUM({unacked}), 0) AS UNSIGNED) AS unacked,
    {now} - MIN({oldest}) AS age
FROM {prefix}_queue_offsets listed {by_pending}
STRAIGHT_JOIN {prefix}_queue_offsets own FORCE INDEX (PRIMARY)
    ON own.topic = {topic} AND own.consumer_group = '' AND own.partition_key = listed.partition_key
LEFT JOIN {prefix}_queue_offsets place FORCE INDEX (PRIMARY)
    ON place.topic = {topic} AND place.consumer_group = {group}
    AND place.partition_key = listed.partition_key
LEFT JOIN {prefix}_queue_messages unread FORCE INDEX (PRIMARY)
    ON unread.topic = {topic} AND unread.partition_key = listed.partition_key
    AND unread.`offset` = GREATEST(own.done_offset, COALESCE(place.last_offset, 0)) + 1
WHERE listed.topic >= {topic} AND listed.topic <= {topic} AND listed.has_key = 1
    AND ((listed.consumer_group = '' AND listed.pending <= {at})
        OR (listed.consumer_group = {group} AND listed.pending >= 0))
    AND (listed.consumer_group = '' OR own.pending > {at}) AND own.last_offset > listed.done_offset
    AND own.last_offset > GREATEST(own.done_offset, COALESCE(place.done_offset, 0));
