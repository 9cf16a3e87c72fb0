//! `Bench`, the fixture of a case: an empty store, with helpers to start workers and to wait for
//! events.

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Config, JobId, Queue, WorkerBuilder,
    driver::{Capabilities, Driver, Reserved},
};
use tokio::time::Instant;

use super::{Client, Probe, Records, TestWorker, client::queue_name};
use crate::{
    check::promise,
    harness::{Harness, PATIENCE, Store, Timing},
};

/// The queue of the cases.
pub(crate) const QUEUE: &str = "work";
/// A lease or a delay that does not end during a case.
pub(crate) const FAR: Duration = Duration::from_secs(14 * 60);
/// The accepted rounding error of a due time.
pub(crate) const RESOLUTION: Duration = Duration::from_millis(2);

/// An empty store of the backend under test, and a first handle to it.
pub(crate) struct Bench<'h> {
    pub(crate) harness: &'h dyn Harness,
    pub(crate) store: Store,
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) timing: Timing,
    pub(crate) records: Records,
}

impl<'h> Bench<'h> {
    pub(crate) async fn new(harness: &'h dyn Harness) -> Self {
        Self::on(harness, harness.store().await).await
    }

    /// Creates a bench on a server that may be restarted.
    pub(crate) async fn to_restart(harness: &'h dyn Harness) -> Self {
        Self::on(harness, harness.store_to_restart().await).await
    }

    async fn on(harness: &'h dyn Harness, store: Store) -> Self {
        let driver = harness.connect(&store).await;
        let timing = harness.timing().on_this_runtime();
        Self {
            harness,
            store,
            driver,
            timing,
            records: Records::default(),
        }
    }

    pub(crate) fn can(&self) -> &Capabilities {
        self.driver.capabilities()
    }

    /// Scales the size of a large case: returns `jobs`, or a fifth of it on a backend whose calls
    /// carry only a few jobs.
    pub(crate) fn many(&self, jobs: usize) -> usize {
        if self.can().batch.full_call > 1 {
            jobs / 5
        } else {
            jobs
        }
    }

    /// Returns the first client.
    pub(crate) fn client(&self) -> Client {
        self.client_of(Arc::clone(&self.driver))
    }

    /// Connects another client to the same store.
    pub(crate) async fn another(&self) -> Client {
        self.client_of(self.harness.connect(&self.store).await)
    }

    pub(crate) fn client_of(&self, driver: Arc<dyn Driver>) -> Client {
        Client {
            driver,
            queue: queue_name(QUEUE),
            timing: self.timing,
            lease: FAR,
        }
    }

    /// Returns a queue handle for producers.
    pub(crate) fn queue(&self) -> Queue {
        self.queue_on(Arc::clone(&self.driver))
    }

    /// Returns a queue handle with another driver for the same store.
    pub(crate) fn queue_on(&self, driver: Arc<dyn Driver>) -> Queue {
        self.impatient(driver, PATIENCE)
    }

    /// Returns a queue handle whose calls time out after `deadline`.
    pub(crate) fn impatient(&self, driver: Arc<dyn Driver>, deadline: Duration) -> Queue {
        let mut config = Config::default();
        config.enqueue_timeout = deadline;
        Queue::from_shared(driver).with_config(config)
    }

    /// Enqueues a job and checks that it is stored.
    pub(crate) async fn enqueue(&self, probe: Probe) -> JobId {
        let enqueued = self.queue().enqueue(probe).await;
        enqueued
            .unwrap_or_else(|error| panic!("enqueue failed: {error}"))
            .id()
    }

    /// Starts a worker on the first handle.
    pub(crate) fn worker(&self, set: impl FnOnce(WorkerBuilder) -> WorkerBuilder) -> TestWorker {
        TestWorker::start(&self.queue(), &self.records, self.timing, set)
    }

    /// Starts a worker with another driver for the same store.
    pub(crate) fn worker_on(
        &self,
        driver: Arc<dyn Driver>,
        set: impl FnOnce(WorkerBuilder) -> WorkerBuilder,
    ) -> TestWorker {
        TestWorker::start(&self.queue_on(driver), &self.records, self.timing, set)
    }

    /// Waits until a condition holds.
    pub(crate) async fn until(&self, what: &str, mut holds: impl AsyncFnMut() -> bool) {
        let since = Instant::now();
        let within = self.patience();
        while !holds().await {
            promise!(since.elapsed() <= within, "within {within:?}, {what}"; "it did not happen");
            self.elapse(self.timing.tolerance / 20).await;
        }
    }

    /// Waits until a condition holds, which has to take `delay` from `since`.
    pub(crate) async fn until_after(
        &self,
        since: Instant,
        delay: Duration,
        what: &str,
        holds: impl AsyncFnMut() -> bool,
    ) {
        self.until(what, holds).await;

        let waited = since.elapsed();
        let latest = delay + self.can().delay.granularity + self.timing.late();
        promise!(
            waited + RESOLUTION >= delay && waited <= latest,
            "{what} after {delay:?}, not earlier, and within {latest:?}";
            "it took {waited:?}"
        );
    }

    /// Reserves the next job, which has to take `delay` from `since`.
    pub(crate) async fn take_after(
        &self,
        client: &Client,
        since: Instant,
        delay: Duration,
    ) -> Reserved {
        let mut jobs = Vec::new();
        self.until_after(since, delay, "a job can be reserved", async || {
            client.upkeep().await;
            jobs = client.reserve(1).await;
            !jobs.is_empty()
        })
        .await;

        jobs.remove(0)
    }

    pub(crate) async fn elapse(&self, time: Duration) {
        self.harness.elapse(time).await;
    }

    pub(crate) fn lease(&self) -> Duration {
        self.timing.lease
    }

    /// Returns how long to wait for an expected event: more than a lease.
    pub(crate) fn patience(&self) -> Duration {
        (self.timing.lease * 2 + self.timing.tolerance * 4).max(self.timing.late())
    }
}
