-- Returns the jobs of all queues that may have the tag $1, or null if they are more than $2 or there is no index.
SELECT goqueue_tagged($1::bytea, $2::bigint) AS jobs
