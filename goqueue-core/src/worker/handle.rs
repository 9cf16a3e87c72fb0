//! Controls and monitors a running worker.

use std::{sync::Arc, time::Duration};

use super::{
    Health, HealthStatus, Report, WorkerStats, builder::check_concurrency, shared::Shared,
};
use crate::{error::Result, registry::endpoint::EndpointInfo};

/// A worker counts as stalled if its own timers are late by more than a lease plus this time.
const STALL: Duration = Duration::from_secs(10);

/// A handle to control and monitor a running worker. Cheap to clone.
#[derive(Clone, Debug)]
pub struct WorkerHandle(Arc<Shared>);

impl WorkerHandle {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self(shared)
    }

    /// Starts a graceful shutdown, like the signal of
    /// [`Worker::run_until`](crate::Worker::run_until).
    pub fn shutdown(&self) {
        self.0.stop.cancel();
    }

    /// Stops immediately: running handlers are dropped and their jobs are released, without
    /// counting an attempt if the backend supports it. The worker returns within half a second.
    /// Jobs that could not be released by then are reported as abandoned.
    pub fn abort(&self) {
        self.0.abort.cancel();
    }

    /// Waits until all tasks of the worker have ended, and returns its report.
    ///
    /// A worker whose future was dropped releases its jobs in the background. Wait here before the
    /// program exits, or the jobs run again only after their leases have expired:
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn example(worker: goqueue_core::Worker) {
    /// let handle = worker.handle();
    /// if tokio::time::timeout(Duration::from_secs(60), worker.run()).await.is_err() {
    ///     handle.ended().await;
    /// }
    /// # }
    /// ```
    pub async fn ended(&self) -> Report {
        self.0.ended.cancelled().await;
        self.0.report()
    }

    /// Returns the statistics of the worker.
    #[must_use]
    pub fn stats(&self) -> WorkerStats {
        self.0.stats.read(self.0.running.len() as u64)
    }

    /// Returns whether the worker can reach its backend.
    #[must_use]
    pub fn health(&self) -> Health {
        self.0.health.read()
    }

    /// Returns whether the worker has reached its backend, is not
    /// [unhealthy](HealthStatus::Unhealthy), and has not begun to shut down. Makes no call.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let has_backend = match self.health().status {
            // The first reservation may wait for a job.
            HealthStatus::Starting => self.0.has_read_watched(),
            status => status == HealthStatus::Healthy,
        };

        has_backend && !self.0.stop.is_cancelled()
    }

    /// Returns the endpoints to which the worker forwards jobs, with their states. Makes no call.
    #[must_use]
    pub fn endpoints(&self) -> Vec<EndpointInfo> {
        self.0.endpoints()
    }

    /// Returns false if the worker has ended, or needs a restart. It needs one if its runtime is
    /// blocked, so that its own timers are late by more than a lease and ten seconds, or if a
    /// [thread](crate::JobContext::blocking) has outlasted the timeout of its job by that long.
    /// Long jobs and a backend that is down do not count. Makes no call.
    #[must_use]
    pub fn is_live(&self) -> bool {
        let most = Some(self.0.settings.lease + STALL);
        let late = self.0.next_beat.lock().map(|due| due.elapsed());
        let hanging = self.0.running.matching(|job| job.thread_overrun() > most);
        let is_stalled = late > most || !hanging.is_empty();

        !is_stalled && !self.0.ended.is_cancelled()
    }

    /// Returns the maximum number of jobs that run at once.
    #[must_use]
    pub fn concurrency(&self) -> usize {
        self.0.slots.size()
    }

    /// Changes the maximum number of jobs that run at once. Running jobs continue: after a
    /// decrease, the next job starts when fewer than `jobs` are running.
    ///
    /// # Errors
    /// [`Error::InvalidSetting`](crate::Error::InvalidSetting) unless `jobs` is 1 to 100,000.
    pub fn set_concurrency(&self, jobs: usize) -> Result<()> {
        check_concurrency("concurrency", jobs)?;

        if jobs != self.concurrency() {
            self.0.slots.resize(jobs);
            // A waiting reservation has asked for the former number.
            self.0.interrupt_claim();
        }
        Ok(())
    }
}
