-- 1e17 for low priority and 2e17 for high. It is subtracted from `visible_after` while the job is ready,
-- which gives each priority its own range of `goqueue_ready`.
ALTER TABLE goqueue_jobs ADD COLUMN priority INTEGER;

-- `QUEUE GROUP+` while the job has a place in its group, and `QUEUE GROUP-` while it is blocked for lack of
-- one. A job that is not due has neither.
ALTER TABLE goqueue_jobs ADD COLUMN group_key TEXT;

CREATE INDEX goqueue_priorities ON goqueue_jobs (queue, visible_after) WHERE priority IS NOT NULL;

CREATE INDEX goqueue_groups ON goqueue_jobs (group_key) WHERE group_key IS NOT NULL;

-- Also passes on the place of a waiting job that any program deletes. Workers do that for the jobs they end.
-- A second trigger would cost every job time.
DROP TRIGGER goqueue_unblock;
CREATE TRIGGER goqueue_unblock AFTER DELETE ON goqueue_jobs
WHEN old.ordering_key IS NOT NULL OR old.group_key IS NOT NULL AND substr(old.group_key, -1) = '+'
    AND (old.token = 0 OR old.visible_after <= (strftime('%s') + 1) * 1000000)
BEGIN
    UPDATE goqueue_jobs
    SET group_key = old.group_key, visible_after = visible_after % 4000000000000000000
    WHERE seq = CASE
        WHEN old.group_key IS NULL
        THEN (SELECT min(seq) FROM goqueue_jobs WHERE queue = old.queue AND ordering_key = old.ordering_key)
        ELSE (SELECT min(seq) FROM goqueue_jobs WHERE group_key = rtrim(old.group_key, '+') || '-')
    END;
END;

DROP VIEW goqueue_format;
CREATE VIEW goqueue_format AS SELECT 5 AS version, 2 AS oldest_reader;
