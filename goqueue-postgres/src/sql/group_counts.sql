-- Counts up to $2 jobs with a place and as many blocked ones in each group. Ranges, for the reason given at
-- `goqueue_unblock`.
SELECT (
    SELECT count(*) FROM (
        SELECT FROM goqueue_jobs WHERE group_key BETWEEN key || '+' AND key || '+'
        ORDER BY group_key, seq LIMIT (SELECT $2)
    ) AS jobs
) AS places, (
    SELECT count(*) FROM (
        SELECT FROM goqueue_jobs WHERE group_key BETWEEN key || '-' AND key || '-'
        ORDER BY group_key, seq LIMIT (SELECT $2)
    ) AS jobs
) AS blocked
FROM unnest($1::text[]) WITH ORDINALITY AS asked (key, number)
ORDER BY number
