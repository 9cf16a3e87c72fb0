-- Locks jobs, and returns them as export.sql does, each with the rest of the hold of its unique key. Uses the primary keys. The
-- subquery takes no locks.
SELECT seq, id, queue, ordering_key, unique_key, body, attempt, lost, last_error, leased,
    IF(visible_after < {held_from}, visible_after, visible_after - {held}) - {now} AS due_in,
    (
        SELECT hold_until - {now} FROM {prefix}_unique_keys taken FORCE INDEX (PRIMARY)
        WHERE taken.queue = job.queue AND taken.unique_key = job.unique_key AND taken.id = job.id
    ) AS hold
FROM {prefix}_jobs job FORCE INDEX (PRIMARY) WHERE seq IN ({seqs}) AND queue = {queue}
ORDER BY seq
FOR UPDATE;
