-- Returns the partitions that wait for a reader, and counts the leases of other subscribers. Scans a
-- range of `pending` in order, with a lookup in the leases per row, and the group's leases.
SELECT place.partition_key FROM {prefix}_queue_offsets place {by_pending}
LEFT JOIN {prefix}_queue_partition_leases lease FORCE INDEX (PRIMARY)
    ON lease.topic = {topic} AND lease.consumer_group = {group}
    AND lease.partition_key = place.partition_key AND lease.expires_at > {now}
WHERE place.topic = {topic} AND place.has_key = 1 AND place.consumer_group = {group}
    AND place.pending <= {now} AND lease.partition_key IS NULL
ORDER BY place.pending, place.partition_key LIMIT {limit};
SELECT COUNT(*) AS leases, COUNT(place.partition_key) AS busy
FROM {prefix}_queue_partition_leases lease FORCE INDEX (PRIMARY)
LEFT JOIN {prefix}_queue_offsets place FORCE INDEX (PRIMARY)
    ON place.topic = {topic} AND place.consumer_group = {group}
    AND place.partition_key = lease.partition_key AND place.pending <= {now}
WHERE lease.topic = {topic} AND lease.consumer_group = {group} AND lease.instance <> {instance}
    AND lease.expires_at > {now};
