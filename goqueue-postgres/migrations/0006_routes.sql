-- Groups and priorities. The body of such a job begins with its route.
--
-- While a job with low priority is ready, its `visible_after` is 1e9 seconds earlier, and with high priority
-- 2e9. So each priority has its own range of `goqueue_jobs_ready`.

-- For the reason given in the previous migration.
SET LOCAL lock_timeout = '1500ms';

-- `QUEUE GROUP+` while the job has a place in its group, which `has_key` tells claims. `QUEUE GROUP-` while it is
-- blocked for lack of one. A job that is not due has neither.
ALTER TABLE goqueue_jobs ADD COLUMN IF NOT EXISTS group_key text COLLATE "C";

DO $$
BEGIN
    -- For a larger table, they are built afterwards, without a lock.
    IF pg_relation_size('goqueue_jobs') < 1000000 THEN
        CREATE INDEX IF NOT EXISTS goqueue_jobs_groups ON goqueue_jobs (group_key, seq) WHERE group_key IS NOT NULL;
        -- With expressions, so that no plan uses `goqueue_jobs_ready` instead.
        CREATE INDEX IF NOT EXISTS goqueue_jobs_priorities
            ON goqueue_jobs ((queue || ''), (visible_after AT TIME ZONE 'UTC'))
            WHERE substring(body FOR 11) IN ('{"route":"h', '{"route":"l');
    END IF;
END
$$;

-- Locks groups until the commit, and returns them. They share 256 locks, which are taken in order. The first
-- number is arbitrary.
CREATE OR REPLACE FUNCTION goqueue_lock_groups(keys text[]) RETURNS text[]
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(716339000 + bucket, 'goqueue_jobs'::regclass::oid::integer)
    FROM (SELECT DISTINCT hashtext(key) & 255 AS bucket FROM unnest(keys) AS key ORDER BY 1) AS buckets;
    RETURN keys;
END
$$;

-- Gives the free places of locked groups to their first blocked jobs. Those join the end of the queue, or keep
-- their position. A function sees what was committed while its statement waited for the locks.
CREATE OR REPLACE FUNCTION goqueue_fill_groups(keys text[], keeps_position boolean) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    chosen tid[];
    changed integer;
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
        UPDATE goqueue_jobs
        SET group_key = left(group_key, -1) || '+', has_key = true, visible_after = CASE
            WHEN keeps_position THEN due_at
            ELSE clock_timestamp() - interval '1000000000 s' * position(substring(body FROM 11 FOR 1) IN 'lh'::bytea)
        END
        WHERE ctid = ANY (chosen) AND right(group_key, 1) = '-';
        GET DIAGNOSTICS changed = ROW_COUNT;
        EXIT WHEN changed = cardinality(chosen);
    END LOOP;
    RETURN true;
END
$$;

-- Gives places to due jobs, or blocks them. The caller has locked their rows. `claim` is the token of those
-- that it has just claimed.
CREATE OR REPLACE FUNCTION goqueue_join_groups(seqs bigint[], claim bigint) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    keys text[];
BEGIN
    WITH blocked AS (
        UPDATE goqueue_jobs
        SET group_key = queue || ' ' || encode(substring(body FROM 17 FOR 32), 'escape') || '-',
            due_at = CASE WHEN token = claim THEN due_at ELSE visible_after END,
            attempt = CASE WHEN token = claim THEN attempt - 1 ELSE attempt END,
            visible_after = 'infinity', token = NULL
        WHERE seq = ANY (seqs) AND (token IS NULL OR token = claim) AND group_key IS NULL AND ordering_key IS NULL
            AND encode(substring(body FOR 48), 'escape') ~ '^[{]"route":"[hnl][cr][0-9]{4}[0-9a-f]{32}'
        RETURNING group_key
    )
    SELECT array_agg(left(group_key, -1)) INTO keys FROM blocked;
    RETURN goqueue_fill_groups(goqueue_lock_groups(keys), true);
END
$$;

CREATE OR REPLACE FUNCTION goqueue_pass_place() RETURNS trigger
LANGUAGE plpgsql SET search_path = '' AS $$
BEGIN
    PERFORM set_config('search_path', quote_ident(tg_table_schema), true);
    PERFORM goqueue_fill_groups(goqueue_lock_groups(ARRAY[left(old.group_key, -1)]), false);
    RETURN NULL;
END
$$;

-- Passes on the place of a job that any program deletes. Workers do that for all jobs of a call at once.
CREATE OR REPLACE TRIGGER goqueue_pass_place AFTER DELETE ON goqueue_jobs FOR EACH ROW
    WHEN (old.has_key AND old.group_key IS NOT NULL AND current_setting('goqueue.pass_place', true) IS DISTINCT FROM 'off')
    EXECUTE FUNCTION goqueue_pass_place();

-- They run with the rights of their caller.
GRANT EXECUTE ON FUNCTION goqueue_lock_groups, goqueue_fill_groups, goqueue_join_groups TO PUBLIC;

UPDATE goqueue_schema SET version = 6;
