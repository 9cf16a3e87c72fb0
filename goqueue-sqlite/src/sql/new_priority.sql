-- Gives the job with a unique key the priority ?3 and the body ?4. If it is ready at ?5, it joins the end of that priority.
UPDATE goqueue_jobs
SET priority = nullif(?3, 0), body = ?4,
    visible_after = CASE WHEN visible_after <= ?5 THEN ?5 - ?3 ELSE visible_after END
WHERE queue = ?1 AND unique_key = ?2
