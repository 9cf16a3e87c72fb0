-- Locks those of some rows that have expired, except locked ones. One lookup in the primary key per row of `listed`.
-- `rows`: SELECT x'queue or kind' AS scope, x'key' AS name UNION ALL SELECT …
SELECT listed.scope, listed.name FROM ({rows}) listed STRAIGHT_JOIN {prefix}_{table} expired FORCE INDEX (PRIMARY)
    ON expired.{scope} = listed.scope AND expired.{name} = listed.name
WHERE expired.{time} <= {now} FOR UPDATE SKIP LOCKED;
