//! The conformance suite, on one server and on a cluster. `cargo xtask test` starts both.

mod single {
    use crate::support::RedisHarness;
    goqueue_conformance::suite!(RedisHarness::single("redis"));
}

mod cluster {
    use crate::support::RedisHarness;
    goqueue_conformance::suite!(RedisHarness::cluster());
}
