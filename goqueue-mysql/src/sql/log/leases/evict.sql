-- Removes a lease, regardless of its holder. Uses the primary key.
DELETE FROM {prefix}_queue_partition_leases
WHERE topic = {topic} AND consumer_group = {group} AND partition_key = {partition};
