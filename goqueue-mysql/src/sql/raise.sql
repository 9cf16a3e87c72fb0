-- Gives a waiting job a higher priority, as `Route::raised` does. If it is due, it joins the end of that priority. Uses the primary key.
-- In hexadecimal, 7b22726f757465223a22 is the start of a route (68 adds h), 222c is its end, and 7b22 starts a JSON object.
-- `0 +` makes `with_placeholders` bind the number, so that other clients prepare this statement only once.
UPDATE {prefix}_jobs SET
    `body` = CONCAT(x'7b22726f757465223a22', {letter},
        IF(LEFT(`body`, 10) = x'7b22726f757465223a22', SUBSTRING(`body`, 12), CONCAT(x'222c', SUBSTRING(`body`, 2)))),
    visible_after = CASE
        WHEN visible_after <= {now} THEN {now} + {shift}
        WHEN visible_after BETWEEN {held_from} AND {held} + {now} THEN {held} + {now} + {shift}
        ELSE visible_after
    END
WHERE seq = 0 + {seq} AND leased = 0 AND LEFT(`body`, 11) <> x'7b22726f757465223a2268' AND LEFT(`body`, 2) = x'7b22';
