//! The interface between the suite and a backend under test.

mod in_process;
mod real_time;
mod timing;

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{JobRef, driver::Driver};
use tokio::runtime::Runtime;

use crate::wrap::{Faults, FaultyDriver};

pub use in_process::InProcess;
pub use real_time::real_time_runtime;
pub(crate) use timing::PATIENCE;
pub use timing::Timing;

/// A backend under test.
///
/// The suite creates a harness for each case. Most methods have a default. A harness for a service
/// takes about a page of code.
#[async_trait]
pub trait Harness: Send + Sync {
    /// Returns the name of the backend for failure messages. It must be unique within a test
    /// binary.
    fn name(&self) -> &str;

    /// Returns the runtime for a case. An in-process driver needs one thread and a paused clock, a
    /// service several threads and the real clock.
    fn runtime(&self) -> Runtime;

    /// Returns the time scale of the backend.
    fn timing(&self) -> Timing;

    /// Creates an empty store that shares nothing with other stores: a key prefix, a database, a
    /// queue prefix.
    async fn store(&self) -> Store;

    /// Opens another handle to a store, as another process would.
    async fn connect(&self, store: &Store) -> Arc<dyn Driver>;

    /// Creates a store and opens a handle to it.
    async fn driver(&self) -> Arc<dyn Driver> {
        self.connect(&self.store().await).await
    }

    /// Opens a handle to a store whose connection can be cut. By default the faults are simulated
    /// in front of the driver. The harness of a service puts a proxy in between.
    async fn faulty(&self, store: &Store) -> (Arc<dyn Driver>, Arc<dyn Faults>) {
        let driver = FaultyDriver::new(self.connect(store).await);
        let faults = driver.faults();
        (Arc::new(driver), Arc::new(faults))
    }

    /// Lets time pass.
    async fn elapse(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    /// Creates an empty store on a server that can be restarted while other cases run. Where cases
    /// share a server, this store needs a separate one.
    async fn store_to_restart(&self) -> Store {
        self.store().await
    }

    /// Restarts the server of a store from [`store_to_restart`](Harness::store_to_restart) with the
    /// same data.
    ///
    /// # Errors
    /// [`NoServer`] for in-process backends and managed services.
    async fn restart_server(&self, store: &Store) -> Result<(), NoServer>;

    /// Calls [`JobRef::cancel_in`] in a transaction on the database of a store, and commits
    /// whatever the result is. The default returns `None`, for a backend without transactions.
    async fn cancel_in_transaction(
        &self,
        _store: &Store,
        _job: &JobRef,
    ) -> Option<goqueue_core::Result<bool>> {
        None
    }

    /// Returns every password, key and token that the harness connects with.
    fn secrets(&self) -> Vec<String> {
        Vec::new()
    }

    /// Deletes the data of all stores of this harness. Called after every case, also after a
    /// failure.
    async fn clean_up(&self) {}
}

/// The address of a store within its backend, as text that can be passed to another process.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Store(String);

impl Store {
    /// Creates the address of a store.
    pub fn new(address: impl Into<String>) -> Self {
        Self(address.into())
    }

    /// Returns the address as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The error of a backend without a server that can be restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoServer;

impl fmt::Display for NoServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the backend has no server that can be restarted")
    }
}

impl std::error::Error for NoServer {}
