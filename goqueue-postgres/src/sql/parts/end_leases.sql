-- Ends the leases in `lease`. `reason` is set for jobs to dead-letter, `delay` for jobs that run again. Released jobs
-- have no error, and get their attempt back; without a delay they also keep their place and their last error.
delayed AS MATERIALIZED (
    -- Tells where a job is in the parameters. A join would be quadratic if the planner expects one lease.
    SELECT ARRAY(
        SELECT CASE WHEN delay IS NOT NULL THEN seq # token END
        FROM unnest((SELECT $1::bigint[]), (SELECT $2::bigint[]), (SELECT $3::float8[])) AS lease (seq, token, delay)
    )
), again AS (
    UPDATE goqueue_jobs AS job
    SET (visible_after, attempt, last_error, due_at) = (
            SELECT CASE
                WHEN error IS NULL AND delay = 0 THEN due_at
                ELSE statement_timestamp() + make_interval(secs => delay)
            END, attempt - (error IS NULL)::integer, CASE WHEN error IS NULL AND delay = 0 THEN last_error ELSE error END,
                -- Marks a job as postponed until its next claim, for `pin_holder.sql`.
                CASE WHEN error IS NULL AND delay > 0 AND unique_key IS NOT NULL THEN '-infinity'::timestamptz END
            FROM array_position((TABLE delayed), seq # token) AS place,
                LATERAL (SELECT ($3::float8[])[place] AS delay, ($4::text[])[place] AS error) AS own
        ),
        {leave_group}
        token = NULL
    -- As in held_leases.sql.
    WHERE seq = ANY (ARRAY(SELECT seq FROM lease WHERE delay IS NOT NULL))
        AND ((seq, token) IN (SELECT seq, token FROM lease WHERE delay IS NOT NULL)) IS TRUE
    -- The statement still sees the former token.
    RETURNING seq, (SELECT token FROM goqueue_jobs WHERE seq = job.seq)
), ended AS (
    DELETE FROM goqueue_jobs
    -- As in held_leases.sql.
    WHERE seq = ANY (ARRAY(SELECT seq FROM lease WHERE delay IS NULL))
        AND ((seq, token) IN (SELECT seq, token FROM lease WHERE delay IS NULL)) IS TRUE
    RETURNING *
), dead AS (
    INSERT INTO goqueue_dead_letters
        (queue, id, reason, attempts, ordering_key, unique_key, error, body)
    SELECT queue, id, reason, attempt, ordering_key, unique_key, error, body
    FROM ended JOIN lease USING (seq, token)
    WHERE reason IS NOT NULL AND EXISTS (SELECT FROM lease WHERE reason IS NOT NULL)
    ON CONFLICT (queue, id) DO NOTHING
)
