-- Locks groups until the commit. Uses the primary key.
-- `rows`: ('queue', bucket), in order.
INSERT INTO {prefix}_group_locks (queue, bucket) VALUES {rows} ON DUPLICATE KEY UPDATE bucket = bucket;
