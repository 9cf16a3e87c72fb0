-- Returns the last $2 runs of each job. With `=`, the server might read the primary key backwards.
SELECT {head}, tags, details::text, payload, output
FROM (SELECT encode(id, 'hex')::uuid AS id FROM unnest($1::bytea[]) AS id) AS wanted, LATERAL (
    SELECT * FROM goqueue_finished WHERE id BETWEEN wanted.id AND wanted.id ORDER BY id DESC, seq DESC LIMIT $2
) AS run
