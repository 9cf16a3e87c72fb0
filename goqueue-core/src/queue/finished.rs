//! How a queue reaches its store of finished jobs.

use std::sync::{Arc, atomic::AtomicU64};

use parking_lot::Mutex;
use tokio::{sync::OnceCell, time::Instant};

use super::Queue;
use crate::{
    config::Config,
    driver::{Driver, FinishedStore, Setup},
    error::{Error, Result},
};

/// What the handles of one backend share about finished jobs.
#[derive(Debug, Default)]
pub(crate) struct FinishedBackend {
    /// The configuration of `finished.url`.
    config: Option<Box<Config>>,
    /// The separate backend for finished jobs, once it is connected.
    other: OnceCell<Arc<dyn Driver>>,
    /// The number of runs that were not stored.
    pub(crate) missed: AtomicU64,
    /// When a caller last failed to store a cancelled job.
    pub(crate) failed_at: Mutex<Option<Instant>>,
}

impl FinishedBackend {
    pub(super) fn new(setup: &Setup) -> Self {
        Self {
            config: setup.finished_config.clone().map(Box::new),
            other: OnceCell::new_with(setup.finished.clone()),
            ..Self::default()
        }
    }

    async fn other(&self) -> Result<Option<&dyn Driver>> {
        if let Some(config) = &self.config {
            let connect = || config.driver.connect(config);
            self.other.get_or_try_init(connect).await?;
        }

        Ok(self.other.get().map(|driver| &**driver))
    }

    pub(super) async fn close(&self) -> Result<()> {
        match self.other.get() {
            Some(other) => other.close().await,
            None => Ok(()),
        }
    }
}

impl Queue {
    /// Returns a handle to the same backend that keeps finished jobs in another one, as
    /// `finished.url` does.
    #[doc(hidden)]
    #[must_use]
    pub fn with_finished(&self, driver: Arc<dyn Driver>) -> Self {
        let finished = FinishedBackend {
            other: driver.into(),
            ..FinishedBackend::default()
        };
        self.changed(|inner| inner.finished = Arc::new(finished))
    }

    /// Returns whether there is a store for finished jobs, whether or not `finished.keep` is set.
    #[doc(hidden)]
    #[must_use]
    pub fn has_finished_store(&self) -> bool {
        match self.0.finished.other.get() {
            Some(other) => other.finished().is_some(),
            None => self.0.finished.config.is_some() || self.0.driver.finished().is_some(),
        }
    }

    /// Returns the backend that is configured as `finished.url`, once it is connected.
    pub(crate) fn finished_lender(&self) -> Option<&dyn Driver> {
        self.0.finished.other.get().map(|driver| &**driver)
    }

    pub(crate) fn finished_backend(&self) -> &FinishedBackend {
        &self.0.finished
    }

    pub(crate) async fn finished_store(&self) -> Result<&dyn FinishedStore> {
        let other = self.within_deadline("connect to `finished.url`", self.0.finished.other());
        let driver = other.await?.unwrap_or(&*self.0.driver);
        driver.finished().ok_or_else(|| self.no_finished_store())
    }

    pub(crate) fn no_finished_store(&self) -> Error {
        let driver = self.0.finished.other.get().unwrap_or(&self.0.driver);
        Error::Unsupported {
            driver: driver.capabilities().driver,
            capability: "finished jobs (set `finished.url` to a backend that keeps them)",
        }
    }
}
