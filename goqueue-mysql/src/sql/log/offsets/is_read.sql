-- Returns a row if a topic has a group or an announced head. Otherwise a new group has missed no
-- announcement. Reads one entry of `pending`.
SELECT 1 FROM {prefix}_queue_offsets {by_pending}
WHERE topic = {topic} AND ((has_key = 0 AND consumer_group > '')
    OR (has_key = 1 AND consumer_group = '' AND pending > 0)) LIMIT 1;
