-- Returns the sizes of the next jobs of a queue. Scans a range of the primary key in order.
SELECT seq, LENGTH(body) AS size FROM {prefix}_jobs FORCE INDEX (PRIMARY)
WHERE queue = {queue} AND seq BETWEEN {next} AND {last}
ORDER BY seq LIMIT {limit};
