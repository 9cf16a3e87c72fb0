-- Makes the scheduled jobs due that have a place in a group.
UPDATE goqueue_jobs SET visible_after = statement_timestamp()
-- IS TRUE keeps the planner from reading all scheduled jobs.
WHERE group_key = $1 || '+' AND (token IS NULL AND visible_after > statement_timestamp()) IS TRUE
RETURNING seq
