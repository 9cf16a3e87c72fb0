goqueue_jobs USING gin ((CASE WHEN token IS NULL THEN goqueue_tags(body) ELSE '{""}' END) COLLATE "C")
WITH (fastupdate = off)
WHERE octet_length(body) > 16384 OR position('"with_tags"' IN body) > 0
