-- Gives waiting jobs another priority, as raise.sql does for one. Uses the primary key.
UPDATE {prefix}_jobs FORCE INDEX (PRIMARY) SET
    `body` = CONCAT(x'7b22726f757465223a22', {letter},
        IF(LEFT(`body`, 10) = x'7b22726f757465223a22', SUBSTRING(`body`, 12), CONCAT(x'222c', SUBSTRING(`body`, 2)))),
    visible_after = CASE
        WHEN visible_after <= {now} THEN {now} + {shift}
        WHEN visible_after BETWEEN {held_from} AND {held} + {now} THEN {held} + {now} + {shift}
        ELSE visible_after
    END
WHERE seq IN ({seqs}) AND leased = 0 AND LEFT(`body`, 2) = x'7b22'
    AND IF(LEFT(`body`, 10) = x'7b22726f757465223a22', SUBSTRING(`body`, 11, 1), x'6e') <> {letter};
