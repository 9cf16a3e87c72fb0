(SELECT pg_get_serial_sequence(pg_typeof(NULL::goqueue_jobs)::text, 'seq')::regclass)
