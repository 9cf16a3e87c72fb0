-- Lists the runs with the value $4 in a column. With `=`, the server might read the index of all runs instead, and pass
-- millions of others.
SELECT {head} FROM goqueue_finished AS run
WHERE {column} >= $4::text {condition}
    AND ({column}, ended_at, seq) < ($4::text, timestamptz 'epoch' + $1::bigint * interval '1 millisecond', $2::bigint)
ORDER BY {column} DESC, ended_at DESC, seq DESC
LIMIT $3
