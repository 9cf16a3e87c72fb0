-- Other statements queue behind one that waits for the table, so this gives up soon, and is repeated. It
-- waits longer than `deadlock_timeout`, after which autovacuum makes way.
SET LOCAL lock_timeout = '1500ms';
LOCK TABLE goqueue_jobs IN SHARE ROW EXCLUSIVE MODE;

-- Wakes workers when a transaction that has stored jobs commits, whatever its client.
--
-- Transactions with a NOTIFY commit one after the other. So of those that commit at the same time, only two
-- notify: the first names its queue, and the second sends `*` on behalf of all others.
CREATE OR REPLACE FUNCTION goqueue_notify() RETURNS trigger
LANGUAGE plpgsql AS $$
DECLARE
    queues text;
BEGIN
    -- PREPARE TRANSACTION fails after a NOTIFY.
    IF current_setting('max_prepared_transactions') <> '0' AND current_query() !~* '^[[:space:]]*commit[;[:space:]]*$' THEN
        RETURN NULL;
    END IF;
    -- The numbers are arbitrary.
    IF pg_try_advisory_xact_lock(716338461, tg_relid::integer) THEN
        queues := left(new.queue, 200);
    ELSIF pg_try_advisory_xact_lock(716338462, tg_relid::integer) THEN
        queues := '*';
    END IF;
    -- A stuck listener must not make commits fail.
    IF queues IS NOT NULL AND pg_notification_queue_usage() < 0.5 THEN
        PERFORM pg_notify('goqueue', queues || ' @' || tg_table_schema);
    END IF;
    RETURN NULL;
END
$$;

DO $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'goqueue_jobs'::regclass AND tgname = 'goqueue_notify') THEN
        -- The driver's own sessions turn it off, since they notify after their commit.
        CREATE CONSTRAINT TRIGGER goqueue_notify AFTER INSERT ON goqueue_jobs
            DEFERRABLE INITIALLY DEFERRED FOR EACH ROW
            WHEN (current_setting('goqueue.notify', true) IS DISTINCT FROM 'off')
            EXECUTE FUNCTION goqueue_notify();
    END IF;
    -- For a larger table, it is built afterwards, without a lock.
    IF pg_relation_size('goqueue_jobs') < 1000000 THEN
        CREATE INDEX IF NOT EXISTS goqueue_jobs_ids ON goqueue_jobs (id);
    END IF;
END
$$;

-- Unblocks the next job of an ordering key, and passes the key on, which saves its claim a statement.
--
-- With `ordering_key = …` and few keys, the planner would search the primary key for the next job, past all jobs
-- of other keys. A range can only be read in order from `goqueue_jobs_ordering_keys`.
CREATE OR REPLACE FUNCTION goqueue_unblock() RETURNS trigger
LANGUAGE plpgsql SET enable_seqscan = off SET enable_sort = off AS $$
DECLARE
    callers_path text;
    next_seq bigint;
    is_blocked boolean;
BEGIN
    -- The driver has done it in the statement that deleted the job.
    IF strpos(current_setting('goqueue.passed_on', true), ',' || old.seq || ',') > 0 THEN
        RETURN NULL;
    END IF;
    -- Only if needed, since it is expensive.
    IF to_regclass('goqueue_jobs')::oid IS DISTINCT FROM tg_relid THEN
        callers_path := current_setting('search_path');
        PERFORM set_config('search_path', quote_ident(tg_table_schema), true);
    END IF;
    -- Repeats if a concurrent transaction deletes the next job.
    LOOP
        SELECT seq, visible_after = 'infinity' INTO next_seq, is_blocked FROM goqueue_jobs
        WHERE queue = old.queue AND ordering_key BETWEEN old.ordering_key AND old.ordering_key
        ORDER BY ordering_key, seq LIMIT 1;
        EXIT WHEN NOT FOUND;
        -- IS TRUE keeps the planner from using another index than the primary key.
        IF is_blocked THEN
            UPDATE goqueue_jobs SET visible_after = coalesce(due_at, statement_timestamp()), has_key = old.has_key
            WHERE seq = next_seq AND (visible_after = 'infinity') IS TRUE;
        ELSE
            PERFORM FROM goqueue_jobs WHERE seq = next_seq AND visible_after <> 'infinity' FOR KEY SHARE;
        END IF;
        EXIT WHEN FOUND;
    END LOOP;
    IF callers_path IS NOT NULL THEN
        PERFORM set_config('search_path', callers_path, true);
    END IF;
    RETURN NULL;
END
$$;

UPDATE goqueue_schema SET version = 5;
