-- Raises a group's revision. The row that registers the group has it in `kept_offset`. Uses the primary key.
UPDATE {prefix}_queue_offsets SET kept_offset = COALESCE(kept_offset, 0) + 1
WHERE topic = {topic} AND consumer_group = {group} AND partition_key = '';
