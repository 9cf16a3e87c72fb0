SELECT * FROM goqueue_finished INDEXED BY goqueue_finished_id WHERE id = ?1 ORDER BY seq DESC LIMIT ?2
