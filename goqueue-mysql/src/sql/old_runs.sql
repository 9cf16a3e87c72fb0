-- In a cluster, `seq` grows by more than 1.
SELECT ended_at, seq FROM {prefix}_finished FORCE INDEX (by_time) WHERE ended_at < {ended_before} ORDER BY ended_at LIMIT {limit};
SELECT ended_at, seq
FROM (SELECT ended_at, seq FROM {prefix}_finished FORCE INDEX (PRIMARY) ORDER BY seq LIMIT {limit}) AS earliest
WHERE seq + {keep} * @@auto_increment_increment <= (SELECT MAX(seq) FROM {prefix}_finished);
