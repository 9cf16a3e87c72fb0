DELETE FROM goqueue_jobs WHERE queue = ?1 AND id = ?2
