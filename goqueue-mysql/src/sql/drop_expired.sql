-- Deletes the rows that `lock_expired.sql` has locked.
DELETE expired FROM ({rows}) listed STRAIGHT_JOIN {prefix}_{table} expired FORCE INDEX (PRIMARY)
    ON expired.{scope} = listed.scope AND expired.{name} = listed.name;
