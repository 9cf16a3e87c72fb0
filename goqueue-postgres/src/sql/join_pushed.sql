-- Gives places to jobs that were just stored, or blocks them. Claims would do the same, so this need not wait
-- for the disk.
SELECT set_config('synchronous_commit', 'off', true), goqueue_join_groups(ARRAY(
    SELECT seq FROM goqueue_jobs WHERE id = ANY ($1::text[]::uuid[]) AND attempt = 0
        AND (visible_after < statement_timestamp() + interval '1 ms') IS TRUE
    FOR NO KEY UPDATE SKIP LOCKED
), NULL)
