-- Returns the revision of revise.sql, if the group has one. Uses the primary key.
SELECT kept_offset FROM {prefix}_queue_offsets
WHERE topic = {topic} AND consumer_group = {group} AND partition_key = '' AND kept_offset IS NOT NULL;
