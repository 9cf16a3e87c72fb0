-- Locks and returns the deliveries that are the latest of their messages. Uses the primary key.
-- `deliveries`: (partition_key IN (…) AND receipt = n AND `offset` IN (…)) OR …
SELECT partition_key, `offset`, receipt, attempt FROM {prefix}_queue_delivery_state FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND consumer_group = {group} AND ({deliveries})
ORDER BY partition_key, `offset` FOR UPDATE;
