-- Releases jobs without counting an attempt: to the front of their priority, or due later. One lookup
-- in the primary key per row of `verdict`.
-- `verdicts`: SELECT 1 AS seq, 1 AS token, x'…' AS id, 100 AS delay UNION ALL SELECT …
UPDATE ({verdicts}) verdict STRAIGHT_JOIN {prefix}_jobs job FORCE INDEX (PRIMARY) ON job.seq = verdict.seq
SET job.visible_after = IF(verdict.delay = 0,
        -{now} - {offset},
        {now} + verdict.delay),
    job.leased = 0,
    job.last_error = IF(verdict.delay = 0, job.last_error, NULL),
    job.attempt = GREATEST(job.attempt, 1) - 1
WHERE job.leased = 1 AND job.token = verdict.token AND job.id = verdict.id;
