-- Returns the first blocked job of a group, or else the first one with a place. Uses `members` and the primary key.
SELECT body FROM {prefix}_jobs WHERE seq = COALESCE(
    (SELECT MIN(seq) FROM {prefix}_group_jobs FORCE INDEX (members) WHERE queue = {queue} AND has_place = 0 AND group_id = x'{id}'),
    (SELECT MIN(seq) FROM {prefix}_group_jobs FORCE INDEX (members) WHERE queue = {queue} AND has_place = 1 AND group_id = x'{id}')
);
