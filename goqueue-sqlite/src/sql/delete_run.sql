-- With its time, since SQLite uses the highest `seq` again after that row was deleted.
DELETE FROM goqueue_finished WHERE seq = ?2 AND ended_at = ?1 RETURNING tags
