-- Returns the number of a subscriber's leases. Scans the group's range of the primary key.
SELECT COUNT(*) AS leases FROM {prefix}_queue_partition_leases FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND consumer_group = {group} AND instance = {instance};
