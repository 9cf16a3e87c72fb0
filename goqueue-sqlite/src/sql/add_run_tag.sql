INSERT OR IGNORE INTO goqueue_finished_tags (tag, ended_at, seq) VALUES (?1, ?2, ?3)
