-- Returns one job. If it was stored twice, the running one. The subquery takes no locks. It uses `by_id`, or reads
-- the queue until that is built.
-- `lock`: nothing, or FOR UPDATE.
SELECT seq, id, queue, attempt, ordering_key, unique_key, last_error, body,
    leased = 1 AND visible_after > {now} AND visible_after < {held_from} AS running,
    IF(visible_after < {held_from}, visible_after, visible_after - {held}) - {now} AS due_in
FROM {prefix}_jobs
WHERE seq = (
    SELECT seq FROM {prefix}_jobs WHERE id = {id} AND queue = {queue}
    ORDER BY leased = 1 AND visible_after > {now} AND visible_after < {held_from} DESC, seq LIMIT 1
)
{lock};
