DELETE FROM goqueue_finished_tags WHERE tag = ?1 AND ended_at = ?2 AND seq = ?3
