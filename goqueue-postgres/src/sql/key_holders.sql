-- Returns, for each unique key, the job that has it, because it is live or because the key is still held.
-- Empty if there is none. Where $3 is 1, a live job only counts if it is pinned. `sql.rs` fills the slots.
SELECT coalesce({pin}(
    SELECT {holder} FROM goqueue_jobs AS job
    WHERE job.queue = key.queue AND job.unique_key = key.unique_key AND (unique_key IS NOT NULL OR goqueue_costly(seq))
        AND must_pin = 0
), (
    SELECT id::text FROM goqueue_held_keys AS held
    WHERE held.queue = key.queue AND held.unique_key = key.unique_key
        -- IS TRUE keeps the planner from reading all holds.
        AND (held_until > statement_timestamp()) IS TRUE
), '') AS value
FROM unnest($1::text[], $2::text[], $3::bigint[]) WITH ORDINALITY AS key (queue, unique_key, must_pin, place)
ORDER BY place
