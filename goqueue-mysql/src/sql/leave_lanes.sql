-- Removes finished jobs from their ordering keys. One lookup in the primary key per row of `ended`.
-- `places`: SELECT x'key' AS ordering_key, 7 AS seq UNION ALL SELECT …
DELETE place FROM ({places}) ended STRAIGHT_JOIN {prefix}_lane_jobs place FORCE INDEX (PRIMARY)
    ON place.queue = {queue} AND place.ordering_key = ended.ordering_key AND place.seq = ended.seq;
