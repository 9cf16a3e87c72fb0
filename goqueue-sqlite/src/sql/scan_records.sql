-- Returns a page of the records that have not expired, after the one with kind ?1 and id ?2.
SELECT kind, id, version, value, expires_at, wakes_at FROM goqueue_records
WHERE (kind, id) > (?1, ?2) AND (expires_at > ?3) IS NOT FALSE
ORDER BY kind, id
LIMIT ?4
