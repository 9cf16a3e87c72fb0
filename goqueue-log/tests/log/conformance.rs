//! The conformance suite of the log on the in-memory log.

use std::sync::Arc;

use goqueue_conformance::{Store, log::LogInProcess};
use goqueue_core::{Config, driver::DriverUrl};
use goqueue_log::MemoryLog;

fn harness() -> LogInProcess {
    LogInProcess::new("memory", |store: &Store| {
        let url = DriverUrl::new(format!("memory://{store}"));
        let config = Config::default().with_driver(url);
        Arc::new(MemoryLog::connect(&config).expect("connecting to memory succeeds"))
    })
}

goqueue_conformance::log_suite!(harness());

/// Each naive design fails its case, which the log itself passes.
mod mutants {
    use super::*;

    goqueue_conformance::log_mutants!(harness());
}
