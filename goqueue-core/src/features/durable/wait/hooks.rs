//! What a worker does for waits after a run, and beside its jobs.

use std::time::Duration;

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::sleep;

use super::{
    family,
    wake::{fire_due, wake_copied},
};
use crate::{
    error::{Result, capability},
    job::JobId,
    queue::Queue,
    step::{FIRST_REVIEW, REVIEW_INTERVAL, index},
    telemetry::JobOutcome,
    worker::{
        Mode, Run, Shared,
        hooks::{AtEnd, Background},
    },
};

/// The longest time between two checks for timers. A timer that a transaction has set does not
/// change the alarm, which tells workers of new timers.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// Wakes waiting jobs, and cleans up after those that have ended.
pub(crate) struct Waits;

impl AtEnd for Waits {
    fn settled(&self, shared: &Shared, runs: &[Run]) {
        let surplus = runs.iter().filter(|run| run.is_surplus());
        let copied = Vec::from_iter(surplus.map(|run| run.running.lease().id));
        if !copied.is_empty() && shared.queue.can_look_up() {
            let queue = shared.patient.clone();
            let task = async move {
                if let Err(error) = wake_copied(&queue, &copied).await {
                    tracing::debug!(%error, "failed to set a timer for jobs that had a surplus copy");
                }
            };
            shared.tasks.spawn(task.boxed());
        }

        let cancelled = runs
            .iter()
            .filter(|run| run.decision.outcome == JobOutcome::Cancelled);
        let ended = Vec::from_iter(
            cancelled.map(|run| (run.running.lease().id, run.running.attempt() > 1)),
        );
        if !ended.is_empty() && shared.queue.state_store().is_some() {
            let queue = shared.patient.clone();
            shared
                .tasks
                .spawn(async move { family::log(leave(&queue, ended).await) }.boxed());
        }
    }
}

/// Cleans up after cancelled jobs. Each comes with a flag for whether it has run before. Most were
/// dropped before they had a journal, which would otherwise clean up.
async fn leave(queue: &Queue, jobs: Vec<(JobId, bool)>) -> Result<()> {
    let ids = Vec::from_iter(jobs.iter().map(|(id, _)| *id));
    let indexed = index::indexed(queue.store(capability::WAITS)?, &ids).await?;
    let has_run = jobs
        .into_iter()
        .filter_map(|(id, has_run)| has_run.then_some(id));

    family::leave(
        queue,
        has_run.chain(indexed.iter().copied()).collect(),
        &indexed,
    )
    .await
}

impl Background for Waits {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let what = "the timers of waiting jobs";
            let fire = || fire_due(&shared.patient);
            let timers = shared.fire_timers(what, Some(Duration::ZERO), LONGEST_PAUSE, fire);

            let reviews = async {
                sleep(FIRST_REVIEW).await;
                loop {
                    tokio::join!(
                        family::review(&shared.patient),
                        shared.rest(REVIEW_INTERVAL)
                    );
                }
            };

            shared
                .until_settled(async { tokio::join!(biased; timers, reviews) })
                .await;
        })
    }

    fn before_drain<'a>(&'a self, shared: &'a Shared) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { fire_due(&shared.patient).await.map(drop) })
    }

    fn after_empty_drain<'a>(&'a self, shared: &'a Shared) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            family::review(&shared.patient).await;
        })
    }
}
