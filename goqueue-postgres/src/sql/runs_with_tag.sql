-- `OFFSET` makes the server look up each run, whatever it estimates.
SELECT {head}
FROM goqueue_finished_tags AS tagged, LATERAL (SELECT * FROM goqueue_finished WHERE seq = tagged.seq OFFSET 0) AS run
WHERE tag = $4::text
    AND (tagged.ended_at, tagged.seq) < (timestamptz 'epoch' + $1::bigint * interval '1 millisecond', $2::bigint)
ORDER BY tagged.ended_at DESC, tagged.seq DESC
LIMIT $3
