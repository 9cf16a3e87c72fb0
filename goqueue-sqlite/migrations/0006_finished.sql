-- Finished jobs: one row for each run. Times are milliseconds since the Unix epoch.
CREATE TABLE IF NOT EXISTS goqueue_finished (
    seq      INTEGER PRIMARY KEY,
    ended_at INTEGER NOT NULL,
    id       BLOB    NOT NULL,
    name     TEXT    NOT NULL,
    queue    TEXT    NOT NULL,
    outcome  TEXT    NOT NULL,
    -- One per line.
    tags     TEXT    NOT NULL,
    details  TEXT    NOT NULL,
    payload  BLOB,
    output   BLOB
);

-- Each index ends with `seq`, which is the rowid.
CREATE INDEX IF NOT EXISTS goqueue_finished_id ON goqueue_finished (id);
CREATE INDEX IF NOT EXISTS goqueue_finished_time ON goqueue_finished (ended_at);
CREATE INDEX IF NOT EXISTS goqueue_finished_name ON goqueue_finished (name, ended_at);
CREATE INDEX IF NOT EXISTS goqueue_finished_queue ON goqueue_finished (queue, ended_at);
CREATE INDEX IF NOT EXISTS goqueue_finished_outcome ON goqueue_finished (outcome, ended_at)
    WHERE outcome <> 'succeeded';

CREATE TABLE IF NOT EXISTS goqueue_finished_tags (
    tag      TEXT    NOT NULL,
    ended_at INTEGER NOT NULL,
    seq      INTEGER NOT NULL,
    PRIMARY KEY (tag, ended_at, seq)
) WITHOUT ROWID;

DROP VIEW goqueue_format;
CREATE VIEW goqueue_format AS SELECT 6 AS version, 2 AS oldest_reader;
