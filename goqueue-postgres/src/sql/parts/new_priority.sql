-- Gives a job the priority with the letter $3, as `Route::with_priority` does. A job that is due joins the end of that priority,
-- which is $4 seconds in the past.
(body, visible_after, due_at) = (
    SELECT '{"route":"'::bytea || ($3::bytea[])[1] || CASE substring(body FOR 10)
            WHEN '{"route":"' THEN substring(body FROM 12)
            ELSE '",'::bytea || substring(body FROM 2)
        END,
        CASE WHEN visible_after <= statement_timestamp() THEN at_end ELSE visible_after END,
        CASE WHEN visible_after = 'infinity' THEN at_end ELSE due_at END
    FROM (SELECT statement_timestamp() - make_interval(secs => ($4::float8[])[1]) AS at_end) AS new
)
