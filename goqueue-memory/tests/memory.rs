//! The conformance suite on the in-memory driver.

use std::sync::Arc;

use goqueue_conformance::{InProcess, Store};
use goqueue_core::{Config, driver::DriverUrl};
use goqueue_memory::MemoryDriver;

fn harness() -> InProcess {
    InProcess::addressed("memory", |store: &Store| {
        let url = DriverUrl::new(format!("memory://{store}"));
        let config = Config::default().with_driver(url);
        Arc::new(MemoryDriver::connect(&config).expect("connecting to memory succeeds"))
    })
}

goqueue_conformance::suite!(harness());
