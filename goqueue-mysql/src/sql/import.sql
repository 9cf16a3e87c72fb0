-- Sets the earlier deliveries of the job at position `n` of the last insert. Uses the primary key.
UPDATE {prefix}_jobs FORCE INDEX (PRIMARY) SET attempt = {count}, lost = {lost}, last_error = CONVERT({error} USING utf8mb4)
WHERE seq = LAST_INSERT_ID() + {n} * @@auto_increment_increment;
