-- Returns the time of the job that follows `window` others which are not due. Scans a range of `ready` in order.
SELECT visible_after FROM {prefix}_jobs FORCE INDEX (ready)
WHERE queue = {queue} AND visible_after > {now} AND visible_after < {held_from} {after}
ORDER BY queue, visible_after LIMIT 1 OFFSET {window};
