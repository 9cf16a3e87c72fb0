UPDATE goqueue_jobs SET unique_key = NULL WHERE queue = ?1 AND unique_key = ?2 AND id = ?3
