-- The server does not promise which `seq` each row of a statement gets, so they are looked up.
INSERT IGNORE INTO {prefix}_finished_tags (seq, tag, ended_at)
SELECT run.seq, given.tag, run.ended_at
FROM ({tags}) AS given STRAIGHT_JOIN {prefix}_finished AS run FORCE INDEX (by_id)
    ON run.id = given.id AND run.seq >= LAST_INSERT_ID() AND run.ended_at = given.ended_at;
