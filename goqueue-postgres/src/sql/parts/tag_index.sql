goqueue_jobs USING gin (goqueue_tag_keys(queue, CASE WHEN token IS NULL THEN body END))
WITH (fastupdate = off)
WHERE octet_length(body) > 16384 OR position('"with_tags"' IN body) > 0
