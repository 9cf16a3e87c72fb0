INSERT INTO {prefix}_finished (ended_at, id, name, queue, outcome, tags, details, payload, output) VALUES {rows};
