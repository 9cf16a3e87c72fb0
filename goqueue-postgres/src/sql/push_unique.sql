-- Stores jobs whose unique key is free, and returns their ids. `sql.rs` fills the slots.
--
-- At SERIALIZABLE, a read of the holds would conflict with each transaction that stores another key. So only
-- `goqueue_hold_keys` checks them, with a hold of no length: that is an insert without a read.
--
-- If $11 has an element, it is the `lock_timeout` of this statement.
WITH new AS MATERIALIZED (
    SELECT {number} queue, id::uuid, delay, ordering_key, body, unique_key, hold, attempt, lost, last_error, place
    -- Subqueries, for the reason given in next_due.sql.
    FROM unnest(
        (SELECT $1::text[]), (SELECT $2::text[]), (SELECT $3::float8[]), (SELECT $4::text[]), (SELECT $5::bytea[]),
        (SELECT $6::text[]), (SELECT $7::float8[]), (SELECT $8::bigint[]), (SELECT $9::bigint[]), (SELECT $10::text[])
    ) WITH ORDINALITY AS new (queue, id, delay, ordering_key, body, unique_key, hold, attempt, lost, last_error, place)
    WHERE CASE WHEN cardinality($11::text[]) = 0 THEN true ELSE set_config('lock_timeout', ($11::text[])[1], true) <> '' END
), stored AS (
    INSERT INTO goqueue_jobs ({seq} queue, id, visible_after, ordering_key, unique_key, body, attempt, lost, last_error)
    OVERRIDING SYSTEM VALUE
    SELECT {seq} queue, id, statement_timestamp() + make_interval(secs => delay + place / 1e6),
        ordering_key, unique_key, body, attempt, lost, last_error
    FROM new
    WHERE current_setting('transaction_isolation') = 'serializable' OR coalesce((
        SELECT held_until FROM goqueue_held_keys AS held
        WHERE held.queue = new.queue AND held.unique_key = new.unique_key
    ), '-infinity') <= statement_timestamp()
    ORDER BY {order} place
    ON CONFLICT (queue, unique_key) WHERE unique_key IS NOT NULL DO NOTHING
    RETURNING tableoid AS jobs, seq, queue, unique_key, id
), duplicates AS MATERIALIZED (
    SELECT goqueue_hold_keys(max(jobs), array_agg(seq), array_agg(queue), array_agg(unique_key),
        array_agg(id), array_agg(coalesce(hold, CASE current_setting('transaction_isolation') WHEN 'serializable' THEN 0 END))) AS seq
    FROM stored
    LEFT JOIN (SELECT id, max(hold) AS hold FROM new WHERE hold > 0 GROUP BY id) AS holds USING (id)
    WHERE unique_key IS NOT NULL
)
SELECT id::text AS value FROM stored WHERE seq <> ALL (ARRAY(SELECT seq FROM duplicates))
