-- Returns the first blocked job of each group, or else the first one with a place. Ranges, for the reason given at
-- `goqueue_unblock`.
SELECT coalesce((
    SELECT body FROM goqueue_jobs WHERE group_key BETWEEN key || '-' AND key || '-' ORDER BY group_key, seq LIMIT 1
), (
    SELECT body FROM goqueue_jobs WHERE group_key BETWEEN key || '+' AND key || '+' ORDER BY group_key, seq LIMIT 1
)) AS body
FROM unnest($1::text[]) WITH ORDINALITY AS asked (key, number)
ORDER BY number
