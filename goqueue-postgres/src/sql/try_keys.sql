-- Returns for each key with `unique_until_started` the job that has it, and pins that job as `parts/pin_holder.sql` does. Otherwise
-- returns `busy` if taking the key might wait, or else nothing. Above READ COMMITTED a pin can fail, and is left to the push.
SELECT coalesce(CASE WHEN current_setting('transaction_isolation') = 'read committed' THEN (
    SELECT {holder} FROM goqueue_jobs AS job
    -- A subquery, since a scan that locks keeps all its conditions.
    WHERE seq = (
        SELECT seq FROM goqueue_jobs
        WHERE queue = new.queue AND unique_key = new.unique_key AND (unique_key IS NOT NULL OR goqueue_costly(seq))
    ) AND (job.unique_key = new.unique_key) IS TRUE
    FOR KEY SHARE
) END, CASE WHEN {try_key} THEN '' ELSE 'busy' END) AS value
FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS new (queue, unique_key, place)
ORDER BY place
