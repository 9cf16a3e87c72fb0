-- Whether a job has at most $8 bytes, and $7 is not among them.
CASE WHEN octet_length(body) > $8 THEN false ELSE position($7 IN body) = 0 END
