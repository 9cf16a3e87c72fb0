-- Extends the invisibility of deliveries. Uses the primary key.
-- `deliveries`: (partition_key IN (…) AND receipt = n AND `offset` IN (…)) OR …
UPDATE {prefix}_queue_delivery_state FORCE INDEX (PRIMARY) SET visible_after = {now} + {by}
WHERE topic = {topic} AND consumer_group = {group} AND ({deliveries});
