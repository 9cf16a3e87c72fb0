SELECT ended_at, seq, id, name, queue, outcome FROM {prefix}_finished FORCE INDEX (by_{index})
WHERE {condition} AND (ended_at < {ended_at} OR ended_at = {ended_at} AND seq < {seq})
ORDER BY ended_at DESC, seq DESC LIMIT {limit};
