UPDATE goqueue_jobs SET group_key = NULL WHERE seq = ?1
