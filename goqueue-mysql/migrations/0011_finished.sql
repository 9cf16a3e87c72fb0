-- Finished jobs: one row for each run. Times are milliseconds since the Unix epoch. Each key ends with `seq`.
CREATE TABLE IF NOT EXISTS {prefix}_finished (
    seq      BIGINT NOT NULL AUTO_INCREMENT,
    ended_at BIGINT NOT NULL,
    id       BINARY(16) NOT NULL,
    name     VARBINARY(128) NOT NULL,
    queue    VARBINARY(64) NOT NULL,
    outcome  VARBINARY(16) NOT NULL,
    -- One per line.
    tags     VARBINARY(1032) NOT NULL,
    details  MEDIUMBLOB NOT NULL,
    payload  MEDIUMBLOB,
    output   MEDIUMBLOB,
    PRIMARY KEY (seq),
    KEY by_id (id, seq),
    KEY by_time (ended_at, seq),
    KEY by_name (name, ended_at, seq),
    KEY by_queue (queue, ended_at, seq),
    KEY by_outcome (outcome, ended_at, seq)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;

CREATE TABLE IF NOT EXISTS {prefix}_finished_tags (
    seq      BIGINT NOT NULL,
    tag      VARBINARY(128) NOT NULL,
    ended_at BIGINT NOT NULL,
    PRIMARY KEY (seq, tag),
    KEY by_tag (tag, ended_at, seq)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
