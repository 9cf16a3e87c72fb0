-- Decides which of the claimed jobs with an ordering key may run: the job that
-- already has the key, or else the first one. The others are blocked until that job is deleted.
--
-- That job is locked against deletion until the others are marked, so that `goqueue_unblock` finds
-- them. If it is being deleted right now, the others stay leased for another try, or if $3 is true,
-- go behind the ready jobs. Returns all but the blocked jobs, and whether each has its key.
WITH claimed AS MATERIALIZED (
    SELECT seq, {first_of_key} AS first
    FROM goqueue_jobs AS job
    WHERE seq = ANY ($1) AND token = $2
), decided AS MATERIALIZED (
    -- The array takes all locks before any update: a statement cannot lock a row that it has changed.
    SELECT seq, seq = first AS is_first, first = ANY (ARRAY(
        SELECT seq FROM goqueue_jobs WHERE seq = ANY (ARRAY(SELECT first FROM claimed))
        FOR KEY SHARE SKIP LOCKED
    )) AS is_locked
    FROM claimed
), blocked AS (
    UPDATE goqueue_jobs
    SET visible_after = CASE
            WHEN seq = ANY (ARRAY(SELECT seq FROM decided WHERE NOT is_locked)) THEN statement_timestamp()
            ELSE 'infinity'
        END,
        token = NULL,
        attempt = attempt - 1
    WHERE seq = ANY (ARRAY(SELECT seq FROM decided WHERE CASE WHEN is_locked THEN NOT is_first ELSE $3 END))
        AND token = $2
), taken AS (
    UPDATE goqueue_jobs SET has_key = true
    WHERE seq = ANY (ARRAY(SELECT seq FROM decided WHERE is_locked AND is_first)) AND token = $2
    RETURNING seq
)
SELECT seq, true AS has_key FROM taken
UNION ALL
SELECT seq, false FROM decided WHERE NOT is_locked
