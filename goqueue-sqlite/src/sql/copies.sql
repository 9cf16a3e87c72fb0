-- Returns the copies of a job as export.sql does, each with the end of the hold of its unique key.
SELECT seq, id, ordering_key, unique_key, body, attempt, lost + (token <> 0) AS lost, last_error,
    token <> 0 AS is_leased, visible_after % 4000000000000000000 AS due,
    coalesce((
        SELECT held_until FROM goqueue_held_keys AS held
        WHERE held.queue = job.queue AND held.unique_key = job.unique_key AND held.id = job.id
    ), 0) AS held_until
FROM goqueue_jobs AS job INDEXED BY goqueue_ids WHERE queue = ?1 AND id = ?2
