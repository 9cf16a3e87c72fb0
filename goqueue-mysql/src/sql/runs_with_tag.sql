SELECT run.ended_at, run.seq, id, name, queue, outcome
FROM {prefix}_finished_tags AS tagged FORCE INDEX (by_tag) STRAIGHT_JOIN {prefix}_finished AS run FORCE INDEX (PRIMARY)
    ON run.seq = tagged.seq
WHERE tag = {tag} AND (tagged.ended_at < {ended_at} OR tagged.ended_at = {ended_at} AND tagged.seq < {seq})
ORDER BY tagged.ended_at DESC, tagged.seq DESC LIMIT {limit};
