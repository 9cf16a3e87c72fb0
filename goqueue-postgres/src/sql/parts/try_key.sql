-- Whether this transaction may take the unique key of `new` without waiting for another one. The server has no insert that
-- skips an uncommitted row, so transactions tell each other with one of 256 locks per table. The first number is arbitrary.
pg_try_advisory_xact_lock(
    716340000 + (hashtext(new.queue || ' ' || new.unique_key) & 255), pg_typeof(NULL::goqueue_jobs)::oid::integer
)
