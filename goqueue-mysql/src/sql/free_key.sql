-- Takes a unique key away from a job. Uses the primary keys. The key keeps its row: calls that wait for a
-- deleted one deadlock.
UPDATE {prefix}_jobs SET unique_key = NULL WHERE seq = {seq};
UPDATE {prefix}_unique_keys SET hold_until = 0, taken_until = 0 WHERE queue = {queue} AND unique_key = {key} AND id = {id};
