SELECT 1 FROM goqueue_jobs INDEXED BY goqueue_ready WHERE queue = ?1 AND visible_after BETWEEN ?2 AND ?3
