-- Returns the job for which a unique key is held. The lock makes it fail if that hold was removed after the snapshot.
SELECT id::text AS value FROM goqueue_held_keys
-- IS TRUE keeps the planner from reading all holds.
WHERE queue = ($1::text[])[1] AND unique_key = ($2::text[])[1] AND (held_until > statement_timestamp()) IS TRUE
FOR KEY SHARE
