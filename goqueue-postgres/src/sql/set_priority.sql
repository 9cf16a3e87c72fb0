-- Gives those of the jobs $2 that wait another priority, and returns their ids.
UPDATE goqueue_jobs SET
{new_priority}
-- IS TRUE keeps the planner from reading the queue, which outdated statistics may show as empty.
WHERE id = ANY ($2::text[]::uuid[]) AND (
    queue = $1 AND token IS NULL AND substring(body FOR 2) = '{"'
    AND CASE substring(body FOR 10) WHEN '{"route":"' THEN substring(body FROM 11 FOR 1) ELSE 'n' END <> ($3::bytea[])[1]
) IS TRUE
RETURNING id::text
