-- One row per job that has a place in its group, or is blocked for lack of one. A job that is not due has none.
CREATE TABLE IF NOT EXISTS {prefix}_group_jobs (
    seq         BIGINT UNSIGNED NOT NULL,
    queue       VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
    has_place   TINYINT UNSIGNED NOT NULL,
    group_id    BINARY(16) NOT NULL,
    concurrency INT UNSIGNED NOT NULL,
    -- What is subtracted from `visible_after` of the job while it is ready.
    priority    BIGINT NOT NULL,
    PRIMARY KEY (seq),
    KEY members (queue, has_place, group_id, seq)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;

-- A transaction locks a row before it changes the groups whose ids end with this byte.
CREATE TABLE IF NOT EXISTS {prefix}_group_locks (
    queue  VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL,
    bucket TINYINT UNSIGNED NOT NULL,
    PRIMARY KEY (queue, bucket)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
