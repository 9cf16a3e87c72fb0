-- Gives valid leases another token. Uses the primary key.
-- `leases`: leased = 1 AND (token = n AND seq IN (…) OR …) AND id IN (…)
UPDATE {prefix}_jobs SET token = (token + {step}) % 4294967296 WHERE {leases};
