-- Moves up to ?3 jobs that have become ready to the range of their priority.
UPDATE goqueue_jobs SET visible_after = visible_after - priority WHERE seq IN (
    SELECT seq FROM goqueue_jobs INDEXED BY goqueue_priorities
    WHERE queue = ?1 AND priority IS NOT NULL AND visible_after BETWEEN -50000000000000000 AND ?2
    LIMIT ?3
)
