-- Adds blocked jobs to their groups.
-- `rows`: (seq, 'queue', 0, x'id', concurrency, priority).
INSERT INTO {prefix}_group_jobs (seq, queue, has_place, group_id, concurrency, priority) VALUES {rows};
