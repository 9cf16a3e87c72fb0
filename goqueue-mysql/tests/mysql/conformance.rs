//! Runs the conformance suite. `cargo xtask test` starts the server.

use crate::support::MysqlHarness;

goqueue_conformance::suite!(MysqlHarness::new());
