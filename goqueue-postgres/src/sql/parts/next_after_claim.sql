-- If the claim has room left: when the first job that it has not taken is ready, or infinity if that is not within $6 seconds. This saves
-- the worker an empty claim and next_due.sql. The subquery still sees the claimed jobs as ready, so it skips that number of
-- rows. If another transaction has locked some, it finds a ready job, and the worker claims again.
CASE WHEN (SELECT count(*) FROM ready) < $3 THEN coalesce(
    (
        SELECT date_part('epoch', visible_after) FROM goqueue_jobs
        WHERE queue = $1 AND visible_after BETWEEN to_timestamp($2) AND statement_timestamp() + make_interval(secs => $6)
        ORDER BY visible_after
        OFFSET (SELECT count(*) FROM ready) LIMIT 1
    ),
    'infinity'
) END
