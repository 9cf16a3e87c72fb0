-- Frees the unique keys of purged jobs, even if they have a hold time. Uses the primary key.
-- `keys`: ((queue = 'queue' AND unique_key IN (x'key', …)) OR …) AND id IN (x'id', …)
DELETE taken FROM {prefix}_unique_keys taken FORCE INDEX (PRIMARY) WHERE {keys};
