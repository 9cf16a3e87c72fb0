//! The harness that runs cases on a mutant.

use std::sync::Arc;

use async_trait::async_trait;
use goqueue_core::driver::Driver;
use goqueue_memory::MemoryDriver;
use tokio::runtime::Runtime;

use super::{
    driver::{Fault, Mutated},
    table::PASSWORD,
};
use crate::{
    harness::{Harness, InProcess, NoServer, Store, Timing},
    wrap::{Faults, FaultyDriver, Wrapped},
};

/// A harness whose handles all have the fault of a mutant.
pub(super) struct MutantHarness {
    inner: InProcess,
    fault: Fault,
}

impl MutantHarness {
    pub(super) fn new(fault: Fault) -> Self {
        let make = move || mutated(Arc::new(MemoryDriver::new()), fault);
        Self {
            inner: InProcess::new("mutant", make),
            fault,
        }
    }
}

fn mutated(driver: Arc<dyn Driver>, fault: Fault) -> Arc<dyn Driver> {
    Arc::new(Wrapped(Mutated::new(driver, fault)))
}

#[async_trait]
impl Harness for MutantHarness {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn runtime(&self) -> Runtime {
        self.inner.runtime()
    }

    fn timing(&self) -> Timing {
        self.inner.timing()
    }

    async fn store(&self) -> Store {
        self.inner.store().await
    }

    async fn connect(&self, store: &Store) -> Arc<dyn Driver> {
        self.inner.connect(store).await
    }

    /// Adds the fault in front of the connection, too: a mutant may hide that the connection is
    /// lost.
    async fn faulty(&self, store: &Store) -> (Arc<dyn Driver>, Arc<dyn Faults>) {
        let line = FaultyDriver::new(self.connect(store).await);
        let faults = line.faults();
        (mutated(Arc::new(line), self.fault), Arc::new(faults))
    }

    async fn restart_server(&self, store: &Store) -> Result<(), NoServer> {
        self.inner.restart_server(store).await
    }

    fn secrets(&self) -> Vec<String> {
        vec![PASSWORD.into()]
    }
}
