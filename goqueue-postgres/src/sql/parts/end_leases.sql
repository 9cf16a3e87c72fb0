-- Ends the leases in `lease`. `reason` is set for jobs to dead-letter, `delay` for jobs that run again. Released jobs
-- have no error, and get their attempt back; without a delay also their place.
again AS (
    UPDATE goqueue_jobs AS job
    SET visible_after = CASE
            WHEN error IS NULL AND delay = 0 THEN due_at
            ELSE statement_timestamp() + make_interval(secs => delay)
        END,
        due_at = NULL,
        token = NULL,
        {leave_group}
        attempt = attempt - (error IS NULL)::integer,
        last_error = coalesce(error, last_error)
    FROM lease
    WHERE job.seq = ANY ($1) AND job.seq = lease.seq AND job.token = lease.token
        AND delay IS NOT NULL
    RETURNING lease.seq, lease.token
), ended AS (
    DELETE FROM goqueue_jobs AS job
    USING lease
    WHERE job.seq = ANY ($1) AND job.seq = lease.seq AND job.token = lease.token
        AND delay IS NULL
    RETURNING job.*, reason, error
), dead AS (
    INSERT INTO goqueue_dead_letters
        (queue, id, reason, attempts, ordering_key, unique_key, error, body)
    SELECT queue, id, reason, attempt, ordering_key, unique_key, error, body
    FROM ended WHERE reason IS NOT NULL
    ON CONFLICT (queue, id) DO NOTHING
)
