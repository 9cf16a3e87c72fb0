-- Returns the time if a queue has had a job with a priority. Uses the primary key.
SELECT {now} AS now FROM {prefix}_records WHERE kind = 'priorities' AND id = {queue};
