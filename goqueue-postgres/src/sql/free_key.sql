-- Takes a unique key away from a job, and ends its hold.
WITH held AS (
    DELETE FROM goqueue_held_keys WHERE queue = $1 AND unique_key = $2 AND id = $3::text::uuid
)
-- IS TRUE keeps the planner from reading the queue, which outdated statistics may show as empty.
UPDATE goqueue_jobs SET unique_key = NULL WHERE id = $3::text::uuid AND (queue = $1 AND unique_key = $2) IS TRUE
