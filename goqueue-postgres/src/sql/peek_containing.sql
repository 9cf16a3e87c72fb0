-- Compares a page of jobs, and returns up to $9 that are not skipped, each with its place in the page. The last job is
-- returned in any case, since the next call goes on after it.
WITH {page}, compared AS MATERIALIZED (
    SELECT *, row_number() OVER () AS place FROM page LIMIT $5
), found AS MATERIALIZED (
    SELECT seq, place FROM compared WHERE NOT is_skipped OR place = (SELECT count(*) FROM compared) LIMIT $9
)
SELECT place, job.* FROM found, LATERAL (
    -- The limit keeps the planner from making this a join, which may read all jobs.
    SELECT {listed_job} FROM goqueue_jobs WHERE seq = found.seq LIMIT 1
) AS job
ORDER BY place
