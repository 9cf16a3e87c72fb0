-- Returns whether the role may draw the numbers of jobs before it inserts them.
SELECT has_sequence_privilege({sequence}, 'USAGE, UPDATE')::text AS value
