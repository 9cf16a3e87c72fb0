SELECT * FROM (
    SELECT ended_at, seq FROM goqueue_finished INDEXED BY goqueue_finished_time
    WHERE ended_at < ?1 ORDER BY ended_at LIMIT ?3
)
UNION ALL
SELECT * FROM (
    SELECT ended_at, seq FROM goqueue_finished
    WHERE seq <= (SELECT max(seq) FROM goqueue_finished) - ?2 ORDER BY seq LIMIT ?3
)
