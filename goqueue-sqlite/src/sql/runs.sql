-- Lists runs. The driver fills in an index and its condition on ?4.
SELECT ended_at, seq, id, name, queue, outcome FROM goqueue_finished INDEXED BY goqueue_finished_{index}
WHERE {condition} AND (ended_at, seq) < (?1, ?2)
ORDER BY ended_at DESC, seq DESC
LIMIT ?3
