-- Lists the groups of a topic. Scans a range of `pending`.
SELECT consumer_group FROM {prefix}_queue_offsets {by_pending}
WHERE topic = {topic} AND has_key = 0 AND consumer_group > '' ORDER BY consumer_group;
