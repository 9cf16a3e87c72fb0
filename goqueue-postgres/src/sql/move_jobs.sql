-- Moves the jobs $3 from the queue $1 to $2, all or none, and returns their ids. $4 has `MovedJob::name_from_end` for each.
WITH copies AS MATERIALIZED (
    -- IS TRUE keeps the planner from reading the queue, which outdated statistics may show as empty.
    SELECT seq FROM goqueue_jobs WHERE id = ANY ($3::text[]::uuid[]) AND (queue = $1) IS TRUE
), locked AS MATERIALIZED (
    -- Waiting for a transaction that has pinned a job would keep the others locked.
    SELECT seq, id, ordering_key, unique_key, token, visible_after, body,
        length(body) - ($4::integer[])[array_position($3::text[]::uuid[], id)] + 1 AS name_at
    FROM goqueue_jobs WHERE seq = ANY (ARRAY(TABLE copies))
    FOR UPDATE SKIP LOCKED
), movable AS MATERIALIZED (
    SELECT seq, id, ordering_key, name_at FROM locked
    WHERE (token IS NULL OR visible_after <= statement_timestamp())
        AND substring(body FROM greatest(name_at, 1) FOR length($1) + 2) = convert_to('"' || $1 || '"', 'UTF8')
        AND (
            SELECT true FROM goqueue_jobs
            WHERE queue = $2 AND unique_key = locked.unique_key AND (unique_key IS NOT NULL OR goqueue_costly(seq))
        ) IS NULL
        AND coalesce((
            SELECT held_until FROM goqueue_held_keys WHERE queue = $2 AND unique_key = locked.unique_key
        ), '-infinity') <= statement_timestamp()
), ordering_keys AS MATERIALIZED (
    SELECT ordering_key AS key, count(*) AS jobs, max(seq) AS last FROM movable WHERE ordering_key IS NOT NULL GROUP BY 1
), removed AS (
    DELETE FROM goqueue_jobs
    WHERE seq = ANY (ARRAY(SELECT seq FROM movable)) AND (
        SELECT count(*) = (SELECT count(*) FROM copies) AND count(DISTINCT id) = cardinality($3::text[]) FROM movable
    ) AND NOT EXISTS (
        SELECT FROM ordering_keys WHERE (
            -- A range, for the reason given at `goqueue_unblock`.
            SELECT true FROM goqueue_jobs
            WHERE queue = $1 AND ordering_key BETWEEN key AND key AND (ordering_key IS NOT NULL OR goqueue_costly(seq))
            ORDER BY ordering_key, seq OFFSET jobs LIMIT 1
        )
    ) AND (
        -- The insert would wait for an open transaction that has taken one of the unique keys in the target.
        SELECT set_config('lock_timeout', '50ms', true) IS NOT NULL
    ) AND (
        -- For each deleted job with an ordering key, the trigger searches for the next job of that key. It skips the jobs in
        -- this setting, so that it searches only once for each key.
        SELECT set_config('goqueue.passed_on', ',' || coalesce(string_agg(seq::text, ','), '') || ',', true) IS NOT NULL
        FROM movable WHERE ordering_key IS NOT NULL AND seq NOT IN (SELECT last FROM ordering_keys)
    )
    RETURNING *
), freed AS (
    DELETE FROM goqueue_held_keys WHERE ctid = ANY (ARRAY(
        SELECT (
            SELECT ctid FROM goqueue_held_keys AS held
            WHERE held.queue = $1 AND held.unique_key = removed.unique_key AND held.id = removed.id
        )
        FROM removed WHERE unique_key IS NOT NULL
    ))
    RETURNING unique_key, id, held_until
), held AS (
    INSERT INTO goqueue_held_keys (queue, unique_key, id, held_until)
    SELECT $2, unique_key, id, held_until FROM freed
    ON CONFLICT (queue, unique_key) DO UPDATE SET id = excluded.id, held_until = excluded.held_until
)
INSERT INTO goqueue_jobs (queue, id, visible_after, ordering_key, unique_key, attempt, lost, last_error, body)
SELECT $2, removed.id,
    -- A blocked job is due. The microseconds keep the order.
    greatest(nullif(visible_after, 'infinity'), statement_timestamp() + make_interval(secs => row_number() OVER (ORDER BY seq) / 1e6)),
    removed.ordering_key, unique_key, attempt, lost + (token IS NOT NULL)::integer, last_error,
    overlay(body PLACING convert_to('"' || $2 || '"', 'UTF8') FROM name_at FOR length($1) + 2)
FROM removed JOIN movable USING (seq)
ORDER BY seq
RETURNING id::text
