-- Returns whether a job has a place in its group, if it has asked for one, and the id of an earlier job that has its
-- ordering key.
SELECT substr(group_key, -1) = '+', (
    SELECT id FROM goqueue_jobs INDEXED BY goqueue_ordering_keys
    WHERE queue = ?1 AND ordering_key = job.ordering_key AND seq < job.seq
    ORDER BY seq LIMIT 1
)
FROM goqueue_jobs AS job INDEXED BY goqueue_ids WHERE queue = ?1 AND id = ?2
LIMIT 1
