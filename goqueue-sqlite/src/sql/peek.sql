-- Returns a page of jobs in state ?3, after the job with `visible_after` ?4 and `seq` ?5, up to the time ?7.
SELECT seq, visible_after, visible_after % 4000000000000000000 AS due, id, attempt, last_error, body
FROM goqueue_jobs INDEXED BY goqueue_ready
WHERE queue = ?1 AND (visible_after, seq) > (?4, ?5) AND visible_after <= ?7 AND ?3 = CASE
    WHEN visible_after % 4000000000000000000 <= ?2 THEN 'ready'
    WHEN token = 0 THEN 'scheduled'
    ELSE 'running'
END
ORDER BY visible_after, seq
LIMIT ?6
