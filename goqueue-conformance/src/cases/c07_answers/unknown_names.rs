//! Jobs for which a worker has no handler.

use std::time::Duration;

use goqueue_core::{Handler, Job, JobContext, JobOutcome, JobResult, dead_letter::DeadReason};
use serde::{Deserialize, Serialize};

use super::goes_on;
use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Probe, QUEUE, logged},
};

/// A job type that only a newer worker has registered.
#[derive(Debug, Serialize, Deserialize)]
struct Renamed(Probe);

impl Job for Renamed {
    const NAME: &'static str = "conformance.renamed";
    const QUEUE: &'static str = QUEUE;
}

impl Handler for Renamed {
    async fn handle(self, cx: JobContext) -> JobResult {
        self.0.handle(cx).await
    }
}

async fn enqueue(b: &Bench<'_>) -> String {
    let job = Renamed(Probe::succeeding("job"));
    let enqueued = b.queue().enqueue(job).max_attempts(1).await;
    enqueued
        .unwrap_or_else(|error| panic!("enqueue failed: {error}"))
        .id()
        .to_string()
}

pub(crate) async fn an_unknown_job_waits_for_a_worker_with_its_handler(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let id = enqueue(&b).await;

    let old = b.worker(|w| w);
    b.until("the worker has got the job", async || {
        old.handle.stats().released > 0
    })
    .await;

    // Long enough for the job to be released more than once.
    b.elapse(b.lease() * 2).await;
    goes_on(&b, &old).await;
    let metrics = old.reported(1, b.patience()).await;
    promise!(metrics.len() == 1, "the worker reports only the job that it ran"; "{metrics:?}");

    old.stop(b.patience()).await;
    let told = logged(&id);
    let warnings = told.iter().filter(|line| line.contains("no handler"));
    promise!(warnings.count() == 1, "the log has one warning that the job has no handler"; "{told:?}");

    let new = b.worker(|w| w.register::<Renamed>());
    b.records.started("job", 1, b.patience() * 2).await;
    let attempts = b.records.attempts("job");
    promise!(
        attempts == [1] || !b.can().release_without_attempt,
        "waiting for a handler uses up no attempt (capability `release_without_attempt`: {})",
        b.can().release_without_attempt;
        "{attempts:?}"
    );

    b.client().is_over(0).await;
    new.stop(b.patience()).await;
}

pub(crate) async fn an_unknown_job_is_dead_lettered_after_its_timeout(h: &dyn Harness) {
    let b = Bench::new(h).await;
    enqueue(&b).await;

    let worker = b.worker(|w| w.unknown_job_timeout(Duration::ZERO));
    let metrics = worker.reported(1, b.patience()).await;

    let error = metrics[0].error.as_deref().unwrap_or_default();
    promise!(
        metrics[0].outcome == JobOutcome::Dead(DeadReason::UnknownJob)
            && error.contains("conformance.renamed"),
        "the job is dead with reason `UnknownJob`, and the error has its name";
        "{metrics:?}"
    );

    goes_on(&b, &worker).await;
    b.client().is_over(1).await;
    worker.stop(b.patience()).await;
}
