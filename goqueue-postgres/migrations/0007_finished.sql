-- Finished jobs: one row for each run. Rows are only added and deleted, and claims never read them.
CREATE TABLE IF NOT EXISTS goqueue_finished (
    seq      bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    ended_at timestamptz NOT NULL,
    id       uuid        NOT NULL,
    name     text        COLLATE "C" NOT NULL,
    queue    text        COLLATE "C" NOT NULL,
    outcome  text        COLLATE "C" NOT NULL,
    tags     text[]      COLLATE "C" NOT NULL,
    details  json        NOT NULL,
    payload  bytea,
    output   bytea
) WITH (autovacuum_vacuum_scale_factor = 0.05);

CREATE INDEX IF NOT EXISTS goqueue_finished_id ON goqueue_finished (id, seq);
CREATE INDEX IF NOT EXISTS goqueue_finished_time ON goqueue_finished (ended_at, seq);
CREATE INDEX IF NOT EXISTS goqueue_finished_name ON goqueue_finished (name, ended_at, seq);
CREATE INDEX IF NOT EXISTS goqueue_finished_queue ON goqueue_finished (queue, ended_at, seq);
CREATE INDEX IF NOT EXISTS goqueue_finished_outcome ON goqueue_finished (outcome, ended_at, seq)
    WHERE outcome <> 'succeeded';

-- Unlike an index on the array, this has the runs of a tag in order.
CREATE TABLE IF NOT EXISTS goqueue_finished_tags (
    ended_at timestamptz NOT NULL,
    seq      bigint      NOT NULL,
    tag      text        COLLATE "C" NOT NULL,
    PRIMARY KEY (tag, ended_at, seq)
) WITH (autovacuum_vacuum_scale_factor = 0.05);

UPDATE goqueue_schema SET version = 7;
