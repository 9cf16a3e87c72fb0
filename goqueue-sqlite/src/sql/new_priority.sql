-- Gives the job in row ?1 the priority ?2 and the body ?3. If it is ready at ?4, it joins the end of that priority.
UPDATE goqueue_jobs
SET priority = nullif(?2, 0), body = ?3,
    visible_after = CASE WHEN visible_after <= ?4 THEN ?4 - ?2 ELSE visible_after END
WHERE seq = ?1
