-- Like settle.sql, and passes on the places of the jobs that leave a group, which $6 names.
WITH locked AS MATERIALIZED (
    SELECT goqueue_lock_groups(array_remove($6::text[], NULL)) AS keys, set_config('goqueue.pass_place', 'off', true)
), lease AS MATERIALIZED (
    SELECT lease.* FROM locked, unnest($1::bigint[], $2::bigint[], $3::float8[], $4::text[], $5::text[], $6::text[])
        AS lease (seq, token, delay, error, reason, leaves)
), again AS (
    UPDATE goqueue_jobs AS job
    SET visible_after = CASE
            WHEN error IS NULL AND delay = 0 THEN due_at
            ELSE statement_timestamp() + make_interval(secs => delay)
        END,
        due_at = NULL,
        token = NULL,
        has_key = has_key AND leaves IS NULL,
        group_key = CASE WHEN leaves IS NULL THEN group_key END,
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
), settled AS MATERIALIZED (
    SELECT seq, token FROM again UNION ALL SELECT seq, token FROM ended
)
-- The count makes all changes happen first.
SELECT * FROM settled
WHERE (SELECT goqueue_fill_groups(keys, false) FROM locked WHERE (SELECT count(*) FROM settled) > 0)
