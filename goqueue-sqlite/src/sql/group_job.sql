-- Returns the first blocked job of a group, or else the first one with a place.
SELECT coalesce(
    (SELECT body FROM goqueue_jobs INDEXED BY goqueue_groups WHERE group_key = ?1 || '-' ORDER BY seq LIMIT 1),
    (SELECT body FROM goqueue_jobs INDEXED BY goqueue_groups WHERE group_key = ?1 || '+' ORDER BY seq LIMIT 1)
)
