-- Changes records of one kind, each if it has the expected version. Uses the primary key.
-- `keys`: (kind = x'kind' AND id IN (x'id', …)); the others: CASE id WHEN x'id' THEN … END
UPDATE {prefix}_records FORCE INDEX (PRIMARY)
SET version = {version}, value = {value},
    wakes_at = IFNULL({now} + {wakes_in}, {never}), expires_at = IFNULL({now} + {expires_in}, {never})
WHERE ({keys}) AND version = {expected} AND expires_at > {now};
