-- Takes the unique keys that are free; others are left unchanged. Uses the primary key.
-- `taken_until` is assigned last, because the other columns depend on its old value.
-- A key that the same job has already would look as if it was just taken, so it is marked by a
-- negative `hold_until`, until `unmark_keys.sql` in the same transaction.
-- `rows`: ('queue', x'key', x'id', `now` + hold, `never`).
INSERT INTO {prefix}_unique_keys (queue, unique_key, id, hold_until, taken_until) VALUES {rows}
ON DUPLICATE KEY UPDATE
    id = IF(taken_until <= {now}, VALUES(id), id),
    hold_until = IF(taken_until <= {now}, VALUES(hold_until),
        IF(id = VALUES(id), -1 - hold_until, hold_until)),
    taken_until = IF(taken_until <= {now}, {never}, taken_until);
