-- Moves up to $2 jobs that have become ready to the range of their priority. Returns how many, and which
-- priorities have ready jobs. Normal ones are only searched if there are others.
WITH sorted AS (
    UPDATE goqueue_jobs
    SET visible_after = visible_after - interval '1000000000 s' * position({priority} IN 'lh'::bytea)
    WHERE seq = ANY (ARRAY(
        SELECT seq FROM goqueue_jobs
        WHERE queue || '' = $1 AND {has_priority}
            AND visible_after AT TIME ZONE 'UTC'
                BETWEEN (statement_timestamp() AT TIME ZONE 'UTC') - interval '500000000 s'
                AND statement_timestamp() AT TIME ZONE 'UTC'
            -- Without the index, this would read all jobs.
            AND (SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('goqueue_jobs_priorities'))
        ORDER BY visible_after AT TIME ZONE 'UTC'
        LIMIT $2
        FOR NO KEY UPDATE SKIP LOCKED
    ))
    RETURNING {priority} AS priority
), found AS MATERIALIZED (
    SELECT (SELECT count(*) FROM sorted) AS sorted, 'h' IN (SELECT priority FROM sorted) OR (
        SELECT true FROM goqueue_jobs
        WHERE queue = $1 AND visible_after < statement_timestamp() - interval '1500000000 s'
        ORDER BY visible_after DESC LIMIT 1
    ) IS TRUE AS high, 'l' IN (SELECT priority FROM sorted) OR (
        SELECT true FROM goqueue_jobs
        WHERE queue = $1 AND visible_after
            BETWEEN statement_timestamp() - interval '1500000000 s' AND statement_timestamp() - interval '500000000 s'
        ORDER BY visible_after DESC LIMIT 1
    ) IS TRUE AS low
)
SELECT *, (high OR low) AND (
    SELECT true FROM goqueue_jobs
    WHERE queue = $1 AND visible_after BETWEEN statement_timestamp() - interval '500000000 s' AND statement_timestamp()
    ORDER BY visible_after LIMIT 1
) IS TRUE AS normal
FROM found
