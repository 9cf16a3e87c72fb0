SELECT (extract(epoch FROM ended_at) * 1000)::bigint AS millis, seq FROM (
    (
        SELECT ended_at, seq FROM goqueue_finished
        WHERE ended_at < timestamptz 'epoch' + $1::bigint * interval '1 millisecond' ORDER BY ended_at LIMIT $3
    ) UNION ALL (
        SELECT ended_at, seq FROM goqueue_finished
        WHERE seq <= (SELECT max(seq) FROM goqueue_finished) - $2::bigint ORDER BY seq LIMIT $3
    )
) AS old_runs
