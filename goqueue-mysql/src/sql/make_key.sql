-- Creates a unique key without a holder. Uses the primary key.
INSERT IGNORE INTO {prefix}_unique_keys (queue, unique_key, id, hold_until, taken_until)
VALUES ({queue}, {key}, {id}, 0, 0);
