-- Leases the first ready jobs of a queue that no other worker is claiming, and returns them in any order. `sql.rs` fills the slots.
WITH ready AS MATERIALIZED (
    SELECT ctid{size} FROM goqueue_jobs
    WHERE queue = $1 AND visible_after {range}
    ORDER BY visible_after
    LIMIT $3
    FOR NO KEY UPDATE SKIP LOCKED
)
UPDATE goqueue_jobs AS job
SET visible_after = statement_timestamp() + make_interval(secs => $4),
    due_at = visible_after,
    token = $5,
    {take_key}
    -- An overflow in one row would fail every claim of the queue.
    attempt = least(attempt, 2147483646) + 1,
    lost = least(lost, 2147483646) + (token IS NOT NULL)::integer
-- Not a join: a plan that was made for an empty table would scan all jobs for it. A job that has
-- changed since the snapshot is left to the next claim.
WHERE ctid = ANY (ARRAY(SELECT ctid FROM {chosen}))
-- `Claimed::of` reads the columns by their positions.
RETURNING seq, uuid_send(id), attempt, lost, ordering_key IS NOT NULL, has_key, body,
    date_part('epoch', due_at), date_part('epoch', statement_timestamp()),
    {next}
