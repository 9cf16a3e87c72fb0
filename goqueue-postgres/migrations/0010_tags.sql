-- An index of tags. The server keeps it up to date, so it also has the jobs of older programs and of plain INSERTs.
--
-- It has each job whose body contains the field `with_tags`. It also has each job of more than 16 KiB, since searching
-- such a body for that field would slow down every claim. A job whose tags are not known is indexed with the empty tag,
-- and every search in its queue returns it.

-- For the reason given in 0005_commits.sql.
SET LOCAL lock_timeout = '1500ms';

-- Returns the keys under which a job is indexed. Each is a hash of the queue and a tag, with 18 bits. A GIN index never
-- removes a key, so the tags themselves would make it grow for ever, and would stay in it after `erase`.
--
-- The body is not parsed as JSON. It may be any bytes, and an error here would refuse the job.
CREATE OR REPLACE FUNCTION goqueue_tag_keys(queue text, body bytea) RETURNS integer[]
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    tags text[] := '{""}';
    keys integer[] := '{}';
    rest text;
    list text;
    tag text;
BEGIN
    IF octet_length(body) <= 16384 THEN
        rest := encode(substring(body FROM position('"with_tags"' IN body) + 11), 'escape');
        -- `jsonb` and Python write these two spaces.
        rest := replace(replace(rest, '", "', '","'), ': ["', ':["');
        list := substr(split_part(rest, '"]', 1), 4);

        IF starts_with(rest, ':["') AND list <> ''
            -- The list has no other spaces between its tags, and no tag begins with a bracket.
            AND strpos(replace(list, '","', ''), '"') = 0
            -- It has no escape of JSON, whose backslash `encode` would have doubled.
            AND strpos(list, chr(92) || chr(92)) = 0
            -- The name stands only once. A payload may have a field with the same name.
            AND strpos(rest, '"with_tags"') = 0
        THEN
            tags := string_to_array(list, '","');
        END IF;
    END IF;

    FOREACH tag IN ARRAY tags LOOP
        keys := keys || (hashtext((queue || ' ' || tag) COLLATE "C") & 262143);
    END LOOP;
    RETURN keys;
END
$$;

-- Returns the `seq` of each waiting job of a queue that may have a tag. Returns null if the index is not built yet, or
-- if a scan is better: because more than `most` jobs have the tag, or more than a tenth of that have unknown tags.
CREATE OR REPLACE FUNCTION goqueue_tagged(name text, tag bytea, most bigint) RETURNS bigint[]
LANGUAGE plpgsql STABLE SET enable_bitmapscan = on SET enable_seqscan = off SET jit = off AS $$
DECLARE
    of_tag integer[] := goqueue_tag_keys(name, '"with_tags":["'::bytea || tag || '"]'::bytea);
    of_unknown integer[] := goqueue_tag_keys(name, NULL);
    keys integer[];
    bound bigint;
    more bigint[];
    jobs bigint[] := '{}';
BEGIN
    IF NOT EXISTS (
        SELECT FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid
        WHERE indrelid = 'goqueue_jobs'::regclass AND relname = 'goqueue_jobs_tags' AND indisvalid
    ) THEN
        RETURN NULL;
    END IF;

    FOR keys, bound IN VALUES (of_unknown, most / 10), (of_tag, most) LOOP
        more := ARRAY(
            SELECT seq FROM goqueue_jobs
            WHERE (octet_length(body) > 16384 OR position('"with_tags"' IN body) > 0)
                AND goqueue_tag_keys(queue, CASE WHEN token IS NULL THEN body END) && keys
                -- IS TRUE keeps the planner from reading the whole queue.
                AND (queue = name AND (token IS NULL OR visible_after <= statement_timestamp())) IS TRUE
            LIMIT bound + 1
        );
        IF cardinality(more) > bound THEN
            RETURN NULL;
        END IF;
        jobs := jobs || more;
    END LOOP;
    RETURN jobs;
END
$$;

GRANT EXECUTE ON FUNCTION goqueue_tag_keys, goqueue_tagged TO PUBLIC;

DO $$
BEGIN
    -- For a larger table, it is built afterwards, without a lock.
    IF pg_relation_size('goqueue_jobs') < 1000000 THEN
        -- A claim writes a new version of its row. The tags of a leased job count as unknown, so that a claim adds only
        -- one entry and does not read them. Without `fastupdate`, no push waits while the entries of others are sorted in.
        CREATE INDEX IF NOT EXISTS goqueue_jobs_tags ON goqueue_jobs
            USING gin (goqueue_tag_keys(queue, CASE WHEN token IS NULL THEN body END))
            WITH (fastupdate = off)
            WHERE octet_length(body) > 16384 OR position('"with_tags"' IN body) > 0;
    END IF;
END
$$;

UPDATE goqueue_schema SET version = 10;
