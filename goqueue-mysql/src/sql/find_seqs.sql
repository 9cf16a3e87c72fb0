-- Returns the row numbers of jobs, without locks. Uses `by_id`, or reads the queue until that is built.
SELECT seq, id FROM {prefix}_jobs WHERE id IN ({ids}) AND queue = {queue};
