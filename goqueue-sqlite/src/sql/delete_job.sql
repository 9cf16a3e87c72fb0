DELETE FROM goqueue_jobs INDEXED BY goqueue_ids WHERE queue = ?1 AND id = ?2
