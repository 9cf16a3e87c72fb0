-- Takes back jobs $1 of claim $2, which have not asked for a place in their groups. They get one or are blocked,
-- and so do others of their kind among the next ready jobs of queue $3 from position $4 on.
SELECT goqueue_join_groups(ARRAY(
    SELECT seq FROM goqueue_jobs WHERE seq = ANY ($1) AND token = $2 FOR NO KEY UPDATE
) || ARRAY(
    SELECT seq FROM goqueue_jobs
    WHERE seq = ANY (ARRAY(
        SELECT seq FROM goqueue_jobs
        WHERE queue = $3 AND visible_after BETWEEN to_timestamp($4) AND statement_timestamp()
        ORDER BY visible_after LIMIT 500
    )) AND (visible_after <= statement_timestamp()) IS TRUE AND group_key IS NULL
        AND {has_group}
    FOR NO KEY UPDATE SKIP LOCKED
), $2)
