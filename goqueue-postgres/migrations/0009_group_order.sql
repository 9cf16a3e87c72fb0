-- The jobs of a group that get their places together keep their order.

-- As in 0008_plans.sql, except for the time at which each job joins the queue.
CREATE OR REPLACE FUNCTION goqueue_fill_groups(keys text[], keeps_position boolean) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET enable_hashjoin = off SET enable_mergejoin = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    chosen tid[];
    changed integer;
    began timestamptz;
BEGIN
    -- Repeats if a concurrent transaction has changed or deleted a chosen job.
    LOOP
        SELECT array_agg(job_row) INTO chosen
        FROM (SELECT DISTINCT key || '-' AS blocked, key || '+' AS placed FROM unnest(keys) AS key) AS groups, LATERAL (
            -- Ranges, for the reason given at `goqueue_unblock`.
            SELECT ctid AS first_row, greatest(1, encode(substring(body FROM 13 FOR 4), 'escape')::integer)
                - (SELECT count(*) FROM goqueue_jobs WHERE group_key = placed) AS free
            FROM goqueue_jobs WHERE group_key BETWEEN blocked AND blocked
            ORDER BY group_key, seq LIMIT 1
        ) AS first_job, LATERAL (
            SELECT first_row AS job_row WHERE free > 0
            UNION ALL (
                SELECT ctid FROM goqueue_jobs WHERE group_key BETWEEN blocked AND blocked
                ORDER BY group_key, seq OFFSET 1 LIMIT greatest(0, free - 1)
            )
        ) AS jobs;
        EXIT WHEN chosen IS NULL;
        began := clock_timestamp();
        -- Times that are a microsecond apart keep the order. Updating a row takes longer, so all are due at the end.
        UPDATE goqueue_jobs
        SET group_key = left(group_key, -1) || '+', has_key = true, visible_after = CASE
            WHEN keeps_position THEN due_at
            ELSE began + interval '1 us' * one.place
                - interval '1000000000 s' * position(substring(body FROM 11 FOR 1) IN 'lh'::bytea)
        END
        FROM unnest(chosen) WITH ORDINALITY AS one (job_row, place)
        WHERE ctid = one.job_row AND (right(group_key, 1) = '-') IS TRUE;
        GET DIAGNOSTICS changed = ROW_COUNT;
        EXIT WHEN changed = cardinality(chosen);
    END LOOP;
    RETURN true;
END
$$;

UPDATE goqueue_schema SET version = 9;
