-- Removes the delivery state of expired messages. Scans ranges of the primary key.
DELETE FROM {prefix}_queue_delivery_state
WHERE topic = {topic} AND consumer_group IN ({groups}) AND ({ranges});
