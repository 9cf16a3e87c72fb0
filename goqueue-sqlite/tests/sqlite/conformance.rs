//! Runs the conformance suite with one handle to the file, and with handles that open it again, as
//! other processes do.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{collections::HashMap, sync::Arc};

use async_trait::async_trait;
use goqueue_conformance::{
    Faults, FaultyDriver, Harness, NoServer, Store, Timing, real_time_runtime,
};
use goqueue_core::{Config, driver::Driver};
use goqueue_sqlite::SqliteDriver;
use tokio::{runtime::Runtime, sync::Mutex};

use crate::support::Folder;

/// The driver on a file per store.
struct SqliteHarness {
    name: &'static str,
    /// Whether a store has one handle. Otherwise each handle opens the file again, as another
    /// process does.
    is_shared: bool,
    folders: Mutex<Vec<Folder>>,
    handles: Mutex<HashMap<Store, SqliteDriver>>,
}

impl SqliteHarness {
    fn new(name: &'static str, is_shared: bool) -> Self {
        Self {
            name,
            is_shared,
            folders: Mutex::default(),
            handles: Mutex::default(),
        }
    }
}

async fn open(store: &Store) -> SqliteDriver {
    let config = Config::default().with_driver(store.as_str());
    SqliteDriver::connect(&config).await.unwrap()
}

#[async_trait]
impl Harness for SqliteHarness {
    fn name(&self) -> &str {
        self.name
    }

    fn runtime(&self) -> Runtime {
        real_time_runtime()
    }

    fn timing(&self) -> Timing {
        Timing::REAL
    }

    async fn store(&self) -> Store {
        let folder = Folder::new();
        let store = Store::new(folder.url());
        self.folders.lock().await.push(folder);
        store
    }

    async fn cancel_in_transaction(
        &self,
        store: &Store,
        job: &goqueue_core::JobRef,
    ) -> Option<goqueue_core::Result<bool>> {
        let folders = self.folders.lock().await;
        let folder = folders.iter().find(|folder| folder.url() == store.as_str());

        let mut tx = crate::clients::begin(folder.unwrap()).unwrap();
        let result = job.cancel_in(&mut tx).await;
        tx.0.execute_batch("COMMIT").unwrap();
        Some(result)
    }

    async fn connect(&self, store: &Store) -> Arc<dyn Driver> {
        let mut handles = self.handles.lock().await;
        if self.is_shared
            && let Some(driver) = handles.get(store)
            && driver.ping().await.is_ok()
        {
            return Arc::new(driver.clone());
        }
        let driver = open(store).await;
        if self.is_shared {
            handles.insert(store.clone(), driver.clone());
        }
        Arc::new(driver)
    }

    async fn faulty(&self, store: &Store) -> (Arc<dyn Driver>, Arc<dyn Faults>) {
        // With a handle of its own, it gets no job past the fault.
        let driver = FaultyDriver::new(Arc::new(open(store).await));
        let faults = driver.faults();
        (Arc::new(driver), Arc::new(faults))
    }

    async fn restart_server(&self, _: &Store) -> Result<(), NoServer> {
        Err(NoServer)
    }

    async fn clean_up(&self) {
        self.handles.lock().await.clear();
        self.folders.lock().await.clear();
    }
}

mod one_handle {
    use super::SqliteHarness;

    goqueue_conformance::suite!(SqliteHarness::new("sqlite", true), only_the_driver);
}

mod several_handles {
    use super::SqliteHarness;

    goqueue_conformance::suite!(SqliteHarness::new("sqlite-shared-file", false));
}
