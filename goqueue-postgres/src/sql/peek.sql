-- Returns a page of jobs.
WITH {page}
SELECT {listed_job}
FROM goqueue_jobs AS jobs
WHERE seq = ANY (ARRAY(SELECT seq FROM page))
ORDER BY jobs.visible_after, seq
LIMIT $5
