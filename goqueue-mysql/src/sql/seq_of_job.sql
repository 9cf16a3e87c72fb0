-- Returns the row of a job. Uses `by_id`.
SELECT seq FROM {prefix}_jobs WHERE id = {id} AND queue = {queue} AND unique_key = {key};
