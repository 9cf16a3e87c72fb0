-- Returns the waiting jobs of a queue that may have the tag $2, or null if a scan is better.
SELECT goqueue_tagged($1::text, $2::bytea, $3::bigint) AS jobs
