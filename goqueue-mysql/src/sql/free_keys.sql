-- Frees the unique keys of finished jobs; keys with a hold time stay taken until it is over. Uses
-- the primary key; the addition keeps the server from using the index on `taken_until`.
-- `keys`: ((queue = 'queue' AND unique_key IN (x'key', …)) OR …) AND id IN (x'id', …)
UPDATE {prefix}_unique_keys FORCE INDEX (PRIMARY) SET taken_until = hold_until WHERE {keys};
DELETE taken FROM {prefix}_unique_keys taken FORCE INDEX (PRIMARY) WHERE ({keys}) AND taken_until + 0 <= {now};
