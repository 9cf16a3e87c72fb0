-- Deletes jobs. Uses the primary key.
-- `leases`: leased = 1 AND (token = n AND seq IN (…) OR …) AND id IN (…)
DELETE job FROM {prefix}_jobs job FORCE INDEX (PRIMARY) WHERE {leases};
