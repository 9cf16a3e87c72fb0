-- Adds $1 finished jobs of the last day. The id of each ends with its number, and each five have one tag.
WITH added AS (
    INSERT INTO goqueue_finished (ended_at, id, name, queue, outcome, tags, details, payload)
    SELECT date_trunc('milliseconds', now() - interval '1 day' * (1 - n::float8 / $1::bigint)),
        lpad(to_hex(n), 32, '0')::uuid, CASE WHEN n <= 100 THEN 'rare' ELSE 'common' END, 'default',
        CASE WHEN n % 1000 = 0 THEN 'dead' ELSE 'succeeded' END, ARRAY['order:' || n / 5],
        '{"run":4503599627370496,"attempt":1,"worker":"worker-1:4711","started_at":1800000000000,"enqueued_at":1800000000000,"payload_size":100}'::json,
        convert_to('{"text":"' || repeat('x', 89) || '"}', 'UTF8')
    FROM generate_series(1, $1::bigint) AS n
    RETURNING ended_at, seq, tags
)
INSERT INTO goqueue_finished_tags (ended_at, seq, tag) SELECT ended_at, seq, tags[1] FROM added
