-- Lists leases, including expired ones. Scans a range of the primary key unless all are requested.
-- `which`: 1 = 1, or conditions on topic and group.
SELECT topic, consumer_group, partition_key, subscriber, instance,
    CAST(expires_at AS SIGNED) - {now} AS expires_in
FROM {prefix}_queue_partition_leases WHERE {which}
ORDER BY topic, consumer_group, partition_key;
