INSERT INTO goqueue_finished (ended_at, id, name, queue, outcome, tags, details, payload, output)
VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)
