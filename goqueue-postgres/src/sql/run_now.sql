-- Makes scheduled jobs due. A claim blocks those that have to wait for their ordering key.
UPDATE goqueue_jobs SET visible_after = statement_timestamp()
-- IS TRUE keeps the planner from reading the queue, which outdated statistics may show as empty.
WHERE id = ANY ($2::text[]::uuid[]) AND (
    queue = $1 AND token IS NULL AND visible_after > statement_timestamp() AND visible_after < 'infinity'
) IS TRUE
RETURNING id::text
