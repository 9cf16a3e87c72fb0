-- Deletes up to $2 jobs that are not running, and frees their keys. Also returns whether it has skipped a locked job. If it
-- waited for that job, callers with the keys of all the others would wait too.
WITH removed AS (
    DELETE FROM goqueue_jobs WHERE seq = ANY (ARRAY({purgeable} FOR UPDATE SKIP LOCKED))
    RETURNING queue, unique_key, id
), {free_holds}
SELECT count(*) AS purged, count(*) < $2 AND count(*) < cardinality(ARRAY({purgeable})) AS is_locked FROM removed
