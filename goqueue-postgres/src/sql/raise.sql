-- Gives the waiting jobs with the unique keys $2 a higher priority, and so the extra jobs among the first of the ordering keys $5.
-- `sql.rs` fills the slots.
UPDATE goqueue_jobs SET
{new_priority}
WHERE seq = ANY (ARRAY(
    SELECT (
        SELECT seq FROM goqueue_jobs
        WHERE queue = key.queue AND unique_key = key.unique_key AND (unique_key IS NOT NULL OR goqueue_costly(seq))
    )
    FROM unnest($1::text[], $2::text[]) AS key (queue, unique_key)
    UNION ALL
    SELECT seq FROM unnest($1::text[], $5::text[]) AS key (queue, ordering_key), LATERAL (
        -- A range, since only the index of ordering keys has that in order.
        SELECT seq, body FROM goqueue_jobs
        WHERE queue = key.queue AND ordering_key BETWEEN key.ordering_key AND key.ordering_key
            AND (ordering_key IS NOT NULL OR goqueue_costly(seq))
        ORDER BY ordering_key, seq LIMIT 1000
    ) AS job
    WHERE key.ordering_key IS NOT NULL AND substring(body FROM length(body) - 16) = ',"is_extra":true}'
)) AND (token IS NULL AND substring(body FOR 2) = '{"' AND substring(body FOR 11) <> '{"route":"h' {only}) IS TRUE
