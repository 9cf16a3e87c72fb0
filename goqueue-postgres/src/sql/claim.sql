-- Leases the first ready jobs of a queue that no other worker is claiming.
WITH ready AS MATERIALIZED (
    SELECT ctid FROM goqueue_jobs
    WHERE queue = $1 AND visible_after BETWEEN to_timestamp($2) AND statement_timestamp()
    ORDER BY visible_after
    LIMIT $3
    FOR NO KEY UPDATE SKIP LOCKED
), claimed AS (
    UPDATE goqueue_jobs AS job
    SET visible_after = statement_timestamp() + make_interval(secs => $4),
        due_at = visible_after,
        token = $5,
        -- The first job of a free ordering key takes it here, which saves it take_keys.sql and a second update.
        has_key = has_key OR ordering_key IS NOT NULL AND seq = coalesce((
            SELECT seq FROM goqueue_jobs
            WHERE queue = job.queue AND ordering_key = job.ordering_key AND has_key
        ), (
            -- A range, for the reason given at `goqueue_unblock`.
            SELECT seq FROM goqueue_jobs
            WHERE queue = job.queue AND ordering_key BETWEEN job.ordering_key AND job.ordering_key
            ORDER BY ordering_key, seq LIMIT 1
        )),
        -- An overflow in one row would fail every claim of the queue.
        attempt = least(attempt, 2147483646) + 1,
        lost = least(lost, 2147483646) + (token IS NOT NULL)::integer
    -- Not a join: a plan that was made for an empty table would scan all jobs for it. A job that has
    -- changed since the snapshot is left to the next claim.
    WHERE ctid = ANY (ARRAY(SELECT ctid FROM ready))
    RETURNING *
)
SELECT seq, id::text, attempt, lost, ordering_key IS NOT NULL AS is_ordered, has_key, body,
    date_part('epoch', due_at) AS due
FROM claimed ORDER BY due_at
