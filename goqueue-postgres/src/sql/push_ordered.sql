-- Like push.sql, but stores a due job as blocked if its ordering key has an earlier one, so that no claim
-- has to pass it. That job is in this statement, or is locked against deletion until the commit, so that
-- `goqueue_unblock` finds the new one.
INSERT INTO goqueue_jobs (queue, id, visible_after, due_at, ordering_key, body)
SELECT queue, id::uuid,
    CASE
        WHEN ordering_key IS NULL OR delay > 0 THEN due
        WHEN follows OR (
            -- A subquery, since a scan that locks keeps all its conditions.
            SELECT true FROM goqueue_jobs WHERE seq = (
                -- A range, for the reason given at `goqueue_unblock`.
                SELECT seq FROM goqueue_jobs
                WHERE queue = new.queue AND ordering_key BETWEEN new.ordering_key AND new.ordering_key
                    AND (ordering_key IS NOT NULL OR goqueue_costly(seq))
                ORDER BY ordering_key DESC, seq DESC LIMIT 1
            )
            FOR KEY SHARE SKIP LOCKED
        ) THEN 'infinity'
        ELSE due
    END,
    due, ordering_key, body
FROM (
    SELECT *, statement_timestamp() + make_interval(secs => delay + place / 1e6) AS due
    -- Subqueries, for the reason given in next_due.sql.
    FROM unnest(
        (SELECT $1::text[]), (SELECT $2::text[]), (SELECT $3::float8[]), (SELECT $4::text[]), (SELECT $5::bytea[]),
        (SELECT $6::boolean[])
    ) WITH ORDINALITY AS new (queue, id, delay, ordering_key, body, follows, place)
) AS new
