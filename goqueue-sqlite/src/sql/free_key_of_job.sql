DELETE FROM goqueue_held_keys WHERE queue = ?1 AND id = ?2 AND unique_key IN (
    SELECT unique_key FROM goqueue_jobs INDEXED BY goqueue_ids WHERE queue = ?1 AND id = ?2
)
