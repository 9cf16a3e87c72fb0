//! Stores the end of jobs that are removed while they wait, which no worker sees.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use serde_json::value::RawValue;
use tokio::time::Instant;

use super::{
    FinishedOutcome,
    run::{Details, Draft},
    steps::stored_steps,
    writer::{PATIENCE, RUNS_PER_CALL, take_call},
};
use crate::{
    driver::StoredRun,
    ending::{Cause, Ends, OnEnd, Ties},
    error::Result,
    job::Envelope,
    queue::Queue,
    store::within,
    system::{now_millis, random_number},
    telemetry::JobOutcome,
    wait::summary::StepSummary,
};

/// For how long callers skip the store after it has failed, so that cancelling many jobs does not
/// wait for it each time.
const PAUSE: Duration = Duration::from_secs(5);

pub(crate) struct CancelledJobs;

impl OnEnd for CancelledJobs {
    fn wants(&self, queue: &Queue, _: &Ties) -> bool {
        queue.keeps_finished()
    }

    fn is_optional(&self) -> bool {
        true
    }

    /// A failure is counted and logged.
    fn ended<'a>(&'a self, queue: &'a Queue, ends: &'a Ends) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let failed_at = &queue.finished_backend().failed_at;
            for jobs in ends
                .live()
                .chunks(RUNS_PER_CALL)
                .filter(|_| queue.keeps_finished())
            {
                if failed_at.lock().is_some_and(|at| at.elapsed() < PAUSE) {
                    queue.miss_runs(jobs.len() as u64);
                    continue;
                }

                let add = add(queue, ends, jobs);
                if let Err(error) =
                    within(&**queue.driver(), "store finished jobs", 2 * PATIENCE, add).await
                {
                    *failed_at.lock() = Some(Instant::now());
                    let missed = queue.miss_runs(jobs.len() as u64);
                    tracing::warn!(%error, missed, "failed to store cancelled jobs as finished");
                }
            }

            Ok(())
        })
    }
}

impl Queue {
    pub(crate) fn keeps_finished(&self) -> bool {
        self.config().finished.keep.is_some()
    }
}

async fn add(queue: &Queue, ends: &Ends, jobs: &[Ties]) -> Result<()> {
    // A job may have ended with a worker that was lost, or as another copy.
    let may_have_ended = |job: &&Ties| {
        !ends.is_certain
            || job.has_run
            || job.batch.is_some()
            || job.parent.is_some()
            || ends.cause == Cause::BatchCancelled
    };
    let ids = Vec::from_iter(jobs.iter().filter(may_have_ended).map(|job| job.id));
    let mut ended = queue.finished_jobs(&ids).await?;

    // A job that is stored as dead must have been requeued, since it has just been removed from its
    // queue.
    ended.retain(|job| job.outcome != FinishedOutcome::Dead || !ends.is_certain);

    let mut known = BTreeSet::from_iter(ended.iter().map(|job| job.id));
    let new = Vec::from_iter(jobs.iter().filter(|job| known.insert(job.id)));
    if new.is_empty() {
        return Ok(());
    }

    let mut steps = stored_steps(queue, &Vec::from_iter(new.iter().map(|job| job.id))).await;
    let run = |job: &&Ties| run(queue, ends, job, steps.remove(&job.id).unwrap_or_default());
    let mut runs = VecDeque::from_iter(new.iter().map(run));
    while !runs.is_empty() {
        queue.add_runs(&take_call(&mut runs)).await?;
    }
    Ok(())
}

fn run(queue: &Queue, ends: &Ends, ties: &Ties, steps: Vec<StepSummary>) -> StoredRun {
    let why = match ends.cause {
        Cause::Cancelled | Cause::Deleted => "cancelled while it waited",
        Cause::ByName => "cancelled by name while it waited",
        Cause::BatchCancelled => "cancelled with its batch or workflow",
        Cause::Purged => "purged from its queue",
        Cause::Replaced => "replaced by a later job",
        Cause::Duplicate => "left to another job with its unique key",
    };

    let without_payload = || {
        let mut job = Envelope::new(
            ties.id,
            &ties.name,
            ends.queue.clone(),
            RawValue::NULL.to_owned(),
        );
        (job.enqueued_at, job.tags, job.batch) =
            (ties.enqueued_at, ties.tags.clone(), ties.batch.clone());
        Arc::new(job)
    };
    let job = ties.job.clone().unwrap_or_else(without_payload);

    let draft = Draft {
        id: ties.id,
        queue: &ends.queue,
        job: Some(&*job).filter(|job| !job.name.is_empty()),
        has_payload: ties.job.is_some(),
        outcome: JobOutcome::Cancelled,
        ended_at: now_millis(),
        details: Details {
            run: random_number(),
            error: Some(why.into()),
            steps,
            ..Details::default()
        },
        output: None,
    };
    draft.into_run(queue)
}
