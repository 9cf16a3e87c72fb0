-- Lists all runs. $4 is null.
SELECT {head} FROM goqueue_finished AS run
WHERE $4::text IS NULL AND (ended_at, seq) < (timestamptz 'epoch' + $1::bigint * interval '1 millisecond', $2::bigint)
ORDER BY ended_at DESC, seq DESC
LIMIT $3
