-- Pins a job that waits. The lock lets workers claim, extend and unblock it, but `start_holders.sql` notices it.
-- A lock on a running job would delay its end. A job that a worker has just postponed counts as running (see `end_leases.sql`),
-- since overlapping transactions would otherwise keep it from ever starting.
(
    SELECT {holder} FROM goqueue_jobs AS job
    WHERE seq = (
        SELECT seq FROM goqueue_jobs
        WHERE queue = key.queue AND unique_key = key.unique_key AND (unique_key IS NOT NULL OR goqueue_costly(seq))
    ) AND (unique_key = key.unique_key AND CASE
        WHEN must_pin = 1 THEN true
        WHEN due_at = '-infinity' THEN visible_after > statement_timestamp() + interval '2 s'
        ELSE token IS NULL OR visible_after <= statement_timestamp()
    END) IS TRUE
    FOR KEY SHARE
),
