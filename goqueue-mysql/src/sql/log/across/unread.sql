-- Returns visible messages after the cursor. Scans a range of the primary key in order; without the
-- hint, MySQL may use `ids` for small tables, and sort.
SELECT `offset`, partition_key, id, published_at, metadata, payload
FROM {prefix}_queue_messages FORCE INDEX (PRIMARY)
WHERE topic = {topic} AND partition_key = {partition}
    AND `offset` > {cursor} AND `offset` <= {end} AND visible_after <= {at}
ORDER BY `offset` LIMIT {limit};
