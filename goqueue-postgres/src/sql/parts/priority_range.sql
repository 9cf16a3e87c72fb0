-- The ready jobs of the priority whose range is $6 seconds in the past. That of high priority has no beginning.
BETWEEN greatest(to_timestamp($2), statement_timestamp() - make_interval(secs => nullif($6::float8, 2e9) + 5e8))
AND statement_timestamp() - make_interval(secs => greatest(0, $6 - 5e8::float8))
