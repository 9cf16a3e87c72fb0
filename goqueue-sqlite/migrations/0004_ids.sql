-- Finds a job by its id.
CREATE INDEX IF NOT EXISTS goqueue_ids ON goqueue_jobs (id);

DROP VIEW goqueue_format;
CREATE VIEW goqueue_format AS SELECT 4 AS version, 2 AS oldest_reader;
