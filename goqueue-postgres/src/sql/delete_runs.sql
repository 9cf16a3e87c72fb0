-- Deletes runs with their tags. Each tag is looked up, whatever the server estimates.
WITH deleted AS (
    DELETE FROM goqueue_finished WHERE seq = ANY ($1::bigint[]) RETURNING ended_at, seq, tags
), untagged AS (
    DELETE FROM goqueue_finished_tags WHERE ctid = ANY (ARRAY(
        SELECT (
            SELECT ctid FROM goqueue_finished_tags AS tagged
            WHERE tagged.tag = own.tag AND tagged.ended_at = deleted.ended_at AND tagged.seq = deleted.seq
        )
        FROM deleted, unnest(tags) AS own (tag)
    ))
)
SELECT count(*) AS deleted FROM deleted
