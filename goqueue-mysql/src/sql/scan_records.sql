-- Returns a page of the records that have not expired. Scans a range of the primary key.
SELECT kind, id, version, value, NULLIF(expires_at, {never}) - {now} AS expires_in, NULLIF(wakes_at, {never}) - {now} AS wakes_in
FROM {prefix}_records FORCE INDEX (PRIMARY)
WHERE (kind > {kind} OR (kind = {kind} AND id > {id})) AND expires_at > {now} ORDER BY kind, id LIMIT {limit};
