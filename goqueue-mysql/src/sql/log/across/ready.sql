-- Returns a subscriber's partitions with something to fetch. Scans its leases by ranges of the
-- primary keys, and open messages only where there are unacked ones.
SELECT lease.partition_key FROM {prefix}_queue_partition_leases lease
STRAIGHT_JOIN {prefix}_queue_offsets own FORCE INDEX (PRIMARY)
    ON own.topic = {topic} AND own.consumer_group = '' AND own.partition_key = lease.partition_key
STRAIGHT_JOIN {prefix}_queue_offsets start FORCE INDEX (PRIMARY)
    ON start.topic = {topic} AND start.consumer_group = {group} AND start.partition_key = ''
LEFT JOIN {prefix}_queue_offsets place FORCE INDEX (PRIMARY)
    ON place.topic = {topic} AND place.consumer_group = {group}
    AND place.partition_key = lease.partition_key
WHERE lease.topic = {topic} AND lease.consumer_group = {group} AND lease.subscriber = {subscriber}
    AND lease.instance = {instance} AND lease.expires_at > {now}
    AND own.last_offset > GREATEST(own.done_offset, COALESCE(place.done_offset, start.done_offset))
    AND NOT EXISTS (SELECT 1 FROM {prefix}_queue_delivery_state held
        WHERE held.topic = {topic} AND held.partition_key = lease.partition_key
        AND held.consumer_group = {group} AND held.kind IN (2, IF({is_serial}, 1, 2))
        AND held.visible_after > {now})
    AND (EXISTS (SELECT 1 FROM {prefix}_queue_delivery_state due
            WHERE due.topic = {topic} AND due.partition_key = lease.partition_key
            AND due.consumer_group = {group} AND due.kind IN (1, 2) AND due.visible_after <= {now})
        OR NOT ({is_serial} AND EXISTS (SELECT 1 FROM {prefix}_queue_delivery_state begun
            WHERE begun.topic = {topic} AND begun.partition_key = lease.partition_key
            AND begun.consumer_group = {group} AND begun.kind IN (1, 2)))
        AND (own.last_offset > GREATEST(own.done_offset, COALESCE(place.last_offset, start.last_offset))
            OR EXISTS (SELECT 1 FROM {prefix}_queue_delivery_state new
                WHERE new.topic = {topic} AND new.partition_key = lease.partition_key
                AND new.consumer_group = {group} AND new.kind = 0 AND new.visible_after <= {now})
            OR NOT EXISTS (SELECT 1 FROM {prefix}_queue_delivery_state open
                WHERE open.topic = {topic} AND open.partition_key = lease.partition_key
                AND open.consumer_group = {group})));
