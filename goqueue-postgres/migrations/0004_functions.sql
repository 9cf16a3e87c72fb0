-- Both functions use the schema of the table that they are called for, whatever the user and its search path.
-- They restore the caller's path: this one by its SET clause.
CREATE OR REPLACE FUNCTION goqueue_unblock() RETURNS trigger
LANGUAGE plpgsql SET search_path = '' AS $$
DECLARE
    next_visible timestamptz;
BEGIN
    PERFORM set_config('search_path', quote_ident(tg_table_schema), true);
    LOOP
        UPDATE goqueue_jobs SET visible_after = coalesce(due_at, statement_timestamp())
        WHERE visible_after = 'infinity' AND seq = (
            SELECT min(seq) FROM goqueue_jobs
            WHERE queue = old.queue AND ordering_key = old.ordering_key
        );
        EXIT WHEN FOUND;
        -- Returns no row if the job was deleted while this statement waited for it.
        SELECT visible_after INTO next_visible FROM goqueue_jobs
        WHERE queue = old.queue AND ordering_key = old.ordering_key
        ORDER BY seq LIMIT 1 FOR KEY SHARE;
        EXIT WHEN next_visible < 'infinity' OR next_visible IS NULL AND NOT EXISTS (
            SELECT FROM goqueue_jobs WHERE queue = old.queue AND ordering_key = old.ordering_key
        );
    END LOOP;
    RETURN NULL;
END
$$;

-- Holds the unique keys of jobs that the calling statement has just stored, for `holds` seconds. Deletes the jobs
-- whose key is held already, and returns their `seq`. That statement cannot see holds that began after its snapshot.
-- Now that it has the keys in the index of `jobs`, no further hold can begin.
CREATE OR REPLACE FUNCTION goqueue_hold_keys(
    jobs oid, seqs bigint[], queues text[], keys text[], ids uuid[], holds float8[]
) RETURNS SETOF bigint
LANGUAGE plpgsql STRICT SET enable_seqscan = off AS $$
DECLARE
    callers_path text;
    is_free boolean;
    sees_commits boolean := current_setting('transaction_isolation') = 'read committed';
BEGIN
    -- Only if needed, since it is expensive.
    IF to_regclass('goqueue_jobs')::oid IS DISTINCT FROM jobs THEN
        callers_path := current_setting('search_path');
        PERFORM set_config('search_path', relnamespace::regnamespace::text, true) FROM pg_class WHERE oid = jobs;
    END IF;
    FOR n IN 1..cardinality(seqs) LOOP
        IF holds[n] IS NULL AND sees_commits THEN
            is_free := NOT EXISTS (
                SELECT FROM goqueue_held_keys
                WHERE queue = queues[n] AND unique_key = keys[n] AND held_until > statement_timestamp()
            );
        ELSE
            -- Raises a serialization failure for a hold that the transaction cannot see.
            INSERT INTO goqueue_held_keys AS held (queue, unique_key, id, held_until)
            VALUES (queues[n], keys[n], ids[n], statement_timestamp() + make_interval(secs => coalesce(holds[n], 0)))
            ON CONFLICT (queue, unique_key) DO UPDATE SET id = excluded.id, held_until = excluded.held_until
            WHERE held.held_until <= statement_timestamp();
            is_free := FOUND;
            IF is_free AND holds[n] IS NULL THEN
                DELETE FROM goqueue_held_keys WHERE queue = queues[n] AND unique_key = keys[n];
            END IF;
        END IF;
        IF NOT is_free THEN
            DELETE FROM goqueue_jobs WHERE seq = seqs[n];
            RETURN NEXT seqs[n];
        END IF;
    END LOOP;
    IF callers_path IS NOT NULL THEN
        PERFORM set_config('search_path', callers_path, true);
    END IF;
END
$$;

-- Also where functions are not executable by default. It runs with the rights of its caller.
GRANT EXECUTE ON FUNCTION goqueue_hold_keys TO PUBLIC;

UPDATE goqueue_schema SET version = 4;
