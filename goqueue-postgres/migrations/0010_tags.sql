-- An index of tags. The server keeps it up to date, so it also has the jobs of older programs and of plain INSERTs.
--
-- It has the jobs that contain the field `with_tags`, and those that are too large to be searched for it at each change.
-- Where the tags are not known, a job has the empty tag instead, and every search returns it.

-- For the reason given in 0005_commits.sql.
SET LOCAL lock_timeout = '1500ms';

-- Returns the tags of a job, as `encode` escapes them. This is no parser of JSON, since a body may be any bytes, and
-- an error here would refuse the job. It only knows a list that is written as goqueue writes it.
CREATE OR REPLACE FUNCTION goqueue_tags(body bytea) RETURNS text[]
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    rest text;
    list text;
BEGIN
    IF octet_length(body) > 16384 THEN
        RETURN '{""}';
    END IF;

    rest := encode(substring(body FROM position('"with_tags"' IN body) + 11), 'escape');
    list := substr(split_part(rest, '"]', 1), 4);
    IF starts_with(rest, ':["')
        -- An entry of the index has at most 2,712 bytes.
        AND octet_length(list) BETWEEN 1 AND 2600
        -- Any other quote comes from spaces in the list, or from a tag that begins with a bracket.
        AND strpos(replace(list, '","', ''), '"') = 0
        -- One backslash of JSON, which `encode` has doubled.
        AND strpos(list, chr(92) || chr(92)) = 0
        -- A payload may have a field with the same name.
        AND strpos(rest, '"with_tags"') = 0
    THEN
        RETURN string_to_array(list, '","');
    END IF;
    RETURN '{""}';
END
$$;

-- Returns the `seq` of each job that may have a tag. Null if they are more than `most`, or the index is not built yet.
CREATE OR REPLACE FUNCTION goqueue_tagged(tag bytea, most bigint) RETURNS bigint[]
LANGUAGE plpgsql STABLE SET enable_bitmapscan = on SET enable_seqscan = off SET jit = off AS $$
DECLARE
    jobs bigint[];
BEGIN
    IF NOT EXISTS (
        SELECT FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid
        WHERE indrelid = 'goqueue_jobs'::regclass AND relname = 'goqueue_jobs_tags' AND indisvalid
    ) THEN
        RETURN NULL;
    END IF;

    jobs := ARRAY(
        SELECT seq FROM goqueue_jobs
        WHERE (octet_length(body) > 16384 OR position('"with_tags"' IN body) > 0)
            AND (CASE WHEN token IS NULL THEN goqueue_tags(body) ELSE '{""}' END) COLLATE "C" && ARRAY[encode(tag, 'escape'), '']
        LIMIT most + 1
    );
    RETURN CASE WHEN cardinality(jobs) <= most THEN jobs END;
END
$$;

GRANT EXECUTE ON FUNCTION goqueue_tags, goqueue_tagged TO PUBLIC;

DO $$
BEGIN
    -- For a larger table, it is built afterwards, without a lock.
    IF pg_relation_size('goqueue_jobs') < 1000000 THEN
        -- A claim writes a new entry. With the empty tag for a job that has a lease, that costs an eighth as much.
        -- Without `fastupdate`, no push has to wait while the entries of many others are sorted in.
        CREATE INDEX IF NOT EXISTS goqueue_jobs_tags ON goqueue_jobs
            USING gin ((CASE WHEN token IS NULL THEN goqueue_tags(body) ELSE '{""}' END) COLLATE "C")
            WITH (fastupdate = off)
            WHERE octet_length(body) > 16384 OR position('"with_tags"' IN body) > 0;
    END IF;
END
$$;

UPDATE goqueue_schema SET version = 10;
