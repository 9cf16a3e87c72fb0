//! Runs the log's conformance suite on a real server.

use crate::support;
goqueue_conformance::log_suite!(support::MysqlLogHarness::new());

/// Faulty designs must fail the case that the log itself passes.
mod mutants {
    goqueue_conformance::log_mutants!(crate::support::MysqlLogHarness::new());
}
