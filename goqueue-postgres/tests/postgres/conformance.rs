//! Runs the conformance suite on the server, and through a pooler. `cargo
//! xtask test` starts the servers.

mod postgres {
    use crate::support::PostgresHarness;

    goqueue_conformance::suite!(PostgresHarness::new("postgres"));
}

mod pgbouncer {
    use crate::support::PostgresHarness;

    goqueue_conformance::suite!(
        PostgresHarness::through_pooler("pgbouncer", "GOQUEUE_TEST_PGBOUNCER_URL"),
        only_the_driver
    );
}
