-- Takes the unique keys of dead letters to requeue, unless a live job holds them; a hold time on
-- them is kept. Uses the primary key. Marks keys as `take_keys.sql` does.
-- `rows`: ('queue', x'key', x'id', 0, `never`).
INSERT INTO {prefix}_unique_keys (queue, unique_key, id, hold_until, taken_until) VALUES {rows}
ON DUPLICATE KEY UPDATE
    id = IF(taken_until < {never}, VALUES(id), id),
    hold_until = IF(taken_until = {never} AND id = VALUES(id), -1 - hold_until, hold_until),
    taken_until = {never};
