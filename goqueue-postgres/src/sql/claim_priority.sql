-- Like claim.sql, for the priority whose range is $6 seconds in the past. That of high priority has no beginning.
WITH ready AS MATERIALIZED (
    SELECT ctid FROM goqueue_jobs
    WHERE queue = $1 AND visible_after
        BETWEEN greatest(to_timestamp($2), statement_timestamp() - make_interval(secs => nullif($6::float8, 2e9) + 5e8))
        AND statement_timestamp() - make_interval(secs => greatest(0, $6 - 5e8::float8))
    ORDER BY visible_after
    LIMIT $3
    FOR NO KEY UPDATE SKIP LOCKED
), claimed AS (
    UPDATE goqueue_jobs
    SET visible_after = statement_timestamp() + make_interval(secs => $4),
        due_at = visible_after,
        token = $5,
        -- An overflow in one row would fail every claim of the queue.
        attempt = least(attempt, 2147483646) + 1,
        lost = least(lost, 2147483646) + (token IS NOT NULL)::integer
    -- Not a join: a plan that was made for an empty table would scan all jobs for it.
    WHERE ctid = ANY (ARRAY(SELECT ctid FROM ready))
    RETURNING *
)
SELECT seq, id::text, attempt, lost, ordering_key IS NOT NULL AS is_ordered, has_key, body,
    date_part('epoch', due_at) AS due
FROM claimed ORDER BY due_at
