-- Returns in how many seconds the next job of each queue is ready, and the time of the server. Looks no further
-- than `horizon` seconds ahead: each finished job has left an index entry at the end of its lease.
SELECT extract(epoch FROM (
        SELECT visible_after FROM goqueue_jobs
        WHERE goqueue_jobs.queue = asked.queue AND visible_after >= to_timestamp(scan_start)
            AND visible_after <= statement_timestamp() + make_interval(secs => horizon)
        ORDER BY visible_after
        LIMIT 1
    ))::float8 - extract(epoch FROM statement_timestamp())::float8 AS next,
    extract(epoch FROM statement_timestamp())::float8 AS now
-- The subqueries hide the sizes from the planner, which would otherwise make a new plan for each call.
FROM unnest((SELECT $1::text[]), (SELECT $2::float8[]), (SELECT $3::float8[]))
    WITH ORDINALITY AS asked (queue, scan_start, horizon, place)
ORDER BY place
