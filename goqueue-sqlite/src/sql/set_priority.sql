-- Sets the priority of the job that was just inserted from its route, and sorts it in if it is ready.
UPDATE goqueue_jobs
SET priority = instr(CAST('lh' AS BLOB), substr(body, 11, 1)) * 100000000000000000,
    visible_after = visible_after
        - (visible_after <= ?1) * instr(CAST('lh' AS BLOB), substr(body, 11, 1)) * 100000000000000000
WHERE seq = last_insert_rowid() AND CAST(substr(body, 1, 11) AS TEXT) IN ('{"route":"l', '{"route":"h')
