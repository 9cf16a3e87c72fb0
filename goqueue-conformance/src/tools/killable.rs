//! Simulates the crash of a worker.

use std::sync::Arc;

use async_trait::async_trait;
use goqueue_core::{
    Result,
    driver::{Claim, ClaimRequest, Driver, Reserved},
};
use tokio::sync::Mutex;

use super::{Bench, Client, TestWorker};
use crate::wrap::{Around, FaultControl, Faults, FaultyDriver, Wrapped};

/// A worker that can be killed without telling the backend, as if its process had crashed.
pub(crate) struct KillableWorker {
    worker: TestWorker,
    pub(crate) line: FaultControl,
    claimed: Arc<Wrapped<Claimed>>,
    client: Client,
}

impl Bench<'_> {
    /// Starts a worker that can be killed.
    pub(crate) fn killable_worker(&self) -> KillableWorker {
        self.killable(|driver| self.worker_on(driver, |w| w))
    }

    /// Lets `start` start a worker on a driver through which it can be killed.
    pub(crate) fn killable(
        &self,
        start: impl FnOnce(Arc<dyn Driver>) -> TestWorker,
    ) -> KillableWorker {
        let claimed = Arc::new(Wrapped(Claimed {
            inner: Arc::clone(&self.driver),
            jobs: Mutex::new(Some(Vec::new())),
        }));
        let line = FaultyDriver::new(claimed.clone());

        KillableWorker {
            line: line.faults(),
            worker: start(Arc::new(line)),
            claimed,
            client: self.client(),
        }
    }
}

impl KillableWorker {
    /// Kills the worker, and lets its leases expire early.
    pub(crate) async fn kill(self) {
        self.line.cut().await;
        self.worker.drop_future().await;
        let jobs = self.claimed.0.jobs.lock().await.take();
        self.client.expire(&jobs.unwrap_or_default()).await;
    }
}

/// A driver that remembers the jobs it has claimed, and stops claiming once `kill` has taken that
/// list.
#[derive(Debug)]
struct Claimed {
    inner: Arc<dyn Driver>,
    jobs: Mutex<Option<Vec<Reserved>>>,
}

#[async_trait]
impl Around for Claimed {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let mut jobs = self.jobs.lock().await;
        let Some(jobs) = &mut *jobs else {
            return std::future::pending().await;
        };

        let claims = self.inner.claim(request).await?;
        jobs.extend(claims.iter().flat_map(|claim| claim.jobs.clone()));
        Ok(claims)
    }
}
