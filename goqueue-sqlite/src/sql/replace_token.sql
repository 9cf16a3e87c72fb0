UPDATE goqueue_jobs SET token = ?4 WHERE seq = ?1 AND id = ?2 AND token = ?3
