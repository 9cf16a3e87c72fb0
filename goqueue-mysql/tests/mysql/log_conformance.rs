//! Runs the log's conformance suite on a real server.

use crate::support;
goqueue_conformance::log_suite!(support::MysqlLogHarness::new());
