SELECT run.ended_at, run.seq, id, name, queue, outcome
FROM goqueue_finished_tags AS tagged CROSS JOIN goqueue_finished AS run
    ON run.seq = tagged.seq AND run.ended_at = tagged.ended_at
WHERE tag = ?4 AND (tagged.ended_at, tagged.seq) < (?1, ?2)
ORDER BY tagged.ended_at DESC, tagged.seq DESC
LIMIT ?3
