-- Returns `QUEUE KEY HOLDER` for those unique keys that have a row, with key and holder in
-- hexadecimal. The holder of a free key is empty. Uses the primary key.
-- `keys`: (queue = 'queue' AND unique_key IN (x'key', …)) OR …; `lock`: FOR UPDATE, or nothing.
SELECT CAST(CONCAT(queue, ' ', HEX(unique_key), ' ', IF(taken_until > {now}, HEX(id), '')) AS CHAR) AS value
FROM {prefix}_unique_keys FORCE INDEX (PRIMARY) WHERE {keys} {lock};
