-- Stores one job without keys, and sends the notification $5 with its commit. Returns a row if it has notified.
--
-- Transactions with a NOTIFY commit one after the other, so of those that overlap, only one notifies. The number is arbitrary.
WITH stored AS (
    INSERT INTO goqueue_jobs (queue, id, visible_after, body)
    VALUES ($1, $2::text::uuid, statement_timestamp() + make_interval(secs => $3), $4)
)
SELECT pg_notify('goqueue', $5)
-- A stuck listener must not make the commit fail.
WHERE pg_try_advisory_xact_lock(716338463, 0) AND pg_notification_queue_usage() < 0.5
