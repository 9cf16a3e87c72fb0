-- Stores runs in order. The tags of each are one per line.
WITH added AS (
    INSERT INTO goqueue_finished (ended_at, id, name, queue, outcome, tags, details, payload, output)
    SELECT timestamptz 'epoch' + ended_at * interval '1 millisecond', encode(id, 'hex')::uuid, name, queue, outcome,
        string_to_array(tags, chr(10)), details::json, payload, output
    FROM unnest($1::bigint[], $2::bytea[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::bytea[], $9::bytea[])
        AS new (ended_at, id, name, queue, outcome, tags, details, payload, output)
    RETURNING ended_at, seq, tags
)
INSERT INTO goqueue_finished_tags (ended_at, seq, tag) SELECT ended_at, seq, unnest(tags) FROM added
