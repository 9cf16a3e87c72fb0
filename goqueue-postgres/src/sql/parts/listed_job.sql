-- The columns that `job` in `inspect.rs` reads, and those of the cursor.
seq, visible_after::text, id::text, attempt, last_error, body,
CASE WHEN $2 <> 'ready' THEN extract(epoch FROM visible_after - statement_timestamp())::float8 END AS due_in
