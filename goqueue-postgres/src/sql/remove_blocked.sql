-- Deletes jobs that have never had their turn, except locked ones.
DELETE FROM goqueue_jobs WHERE seq = ANY (ARRAY(
    SELECT seq FROM goqueue_jobs
    -- IS TRUE keeps the planner from reading the queue, which outdated statistics may show as empty.
    WHERE id = ANY ($2::text[]::uuid[]) AND (queue = $1 AND NOT has_key AND unique_key IS NULL) IS TRUE
    FOR UPDATE SKIP LOCKED
))
RETURNING seq
