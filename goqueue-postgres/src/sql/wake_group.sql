-- Makes the scheduled jobs due that have a place in a group. They are a microsecond apart, to keep their order.
UPDATE goqueue_jobs SET visible_after = statement_timestamp()
    + interval '1 us' * array_position(ARRAY(SELECT seq FROM goqueue_jobs WHERE group_key = $1 || '+' ORDER BY seq + 0), seq)
-- `+ 0` and IS TRUE keep the planner from reading all jobs, or all scheduled ones.
WHERE group_key = $1 || '+' AND (token IS NULL AND visible_after > statement_timestamp()) IS TRUE
RETURNING seq
