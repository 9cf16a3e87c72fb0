-- Like peek.sql, for the waiting jobs among $6.
SELECT {listed_job}
FROM goqueue_jobs AS jobs
-- IS TRUE keeps the planner from reading the queue in its order.
WHERE seq = ANY ($6::bigint[]) AND (
    queue = $1
    AND (visible_after, seq) > ($3::text::timestamptz, $4::bigint)
    AND CASE
        WHEN visible_after <= statement_timestamp() OR visible_after = 'infinity' THEN $2 = 'ready'
        ELSE $2 = 'scheduled' AND token IS NULL
    END
) IS TRUE
ORDER BY jobs.visible_after, seq
LIMIT $5
