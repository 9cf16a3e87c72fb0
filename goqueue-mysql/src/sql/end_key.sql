-- Frees the unique key of a job, even if it has a hold time. Uses the primary key. The key keeps its row, as in `free_key.sql`.
UPDATE {prefix}_unique_keys SET hold_until = 0, taken_until = 0 WHERE queue = {queue} AND unique_key = {key} AND id = {id};
