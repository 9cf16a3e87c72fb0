//! Returns jobs that have not started to their queues, in their order.
//!
//! The settler would split such jobs between its calls, and on some backends each call puts its jobs before those of the last one.
//! So they are released here, the last ones first.
//!
//! A worker with one slot has to keep the order even if a call fails, so it repeats the call and claims nothing meanwhile. Letting
//! the leases expire would not keep it, since such jobs go to the end of their queue.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

use super::{MAX_GROUP, Run, give_up, try_settle};
use crate::{
    context::{Interruption, RunningJob},
    error::{Error, Result},
    retry::TransientBackoff,
    worker::{Shared, fetch::Mode, lease},
};

/// Releases jobs that must not start.
pub(in crate::worker) async fn release_all(shared: &Shared, mut jobs: Vec<Arc<RunningJob>>) {
    while !jobs.is_empty() {
        jobs = release_or_keep(shared, jobs).await;
    }
}

/// Releases jobs that have no slot. If a call fails and their order does not matter, the settler gets its jobs.
///
/// Otherwise returns the jobs that the worker still has after the call has failed for the time of a lease. They come before all
/// that were released. Those without the flag `is_settling` are known to be leased, so the worker may run them itself.
pub(in crate::worker) async fn release_or_keep(
    shared: &Shared,
    jobs: Vec<Arc<RunningJob>>,
) -> Vec<Arc<RunningJob>> {
    let outlasts_stop = |error: &Error| error.is_transient() && !shared.settled.is_cancelled();
    let groups = jobs.rchunks(MAX_GROUP).rev();
    let mut groups = Vec::from_iter(groups.map(|jobs| Vec::from_iter(jobs.iter().map(released))));
    while let Some(mut group) = groups.pop() {
        let Err(error) = release(shared, &mut group, outlasts_stop).await else {
            continue;
        };
        let is_stopping = shared.stop.is_cancelled();
        if !keeps_order(shared) || (error.is_fatal() && !is_stopping) {
            pass_to_settler(shared, group).await;
        } else if !is_stopping {
            let runs = groups.into_iter().flatten().chain(group);
            return keep(shared, runs.map(|run| run.running).collect(), &error).await;
        } else if !error.is_transient() && group.len() > 1 {
            // The backend may refuse only one of them. The stopping worker keeps that job, and reports it as abandoned.
            let second = group.split_off(group.len() / 2);
            groups.extend([group, second]);
        }
    }
    Vec::new()
}

/// Returns whether the order of releases matters. It does not on SQS, which keeps the order of a key by itself and has no other
/// order. Nor could the worker learn there whether a failed release has taken effect.
fn keeps_order(shared: &Shared) -> bool {
    shared.slots.size() == 1 && shared.queue.capabilities().stale_settle
}

/// Decides on jobs whose release has failed with this error, and returns those that the worker keeps.
async fn keep(
    shared: &Shared,
    mut jobs: Vec<Arc<RunningJob>>,
    error: &Error,
) -> Vec<Arc<RunningJob>> {
    let stop = &shared.stop;
    let is_lost = |job: &RunningJob| job.interruption() == Some(Interruption::LeaseLost);
    if !error.is_transient() {
        // If a refused call has released a job all the same, the extension marks its lease as lost.
        let held = Vec::from_iter(jobs.iter().filter(|job| !is_lost(job)).cloned());
        let extended = stop.run_until_cancelled(lease::extend_now(shared, &held));
        if extended.await == Some(true) {
            for job in held {
                job.is_settling.store(false, Relaxed);
            }
        }
    } else if shared.mode.get() != Some(&Mode::Drain) {
        // Waits for the end of an outage, since the backend may then take the jobs back although their leases have expired.
        // A drain must not: it ends with the error of its next claim.
        let ping = stop.run_until_cancelled(shared.driver().ping()).await;
        if !matches!(ping, Some(Ok(()))) {
            return jobs;
        }
    }
    let lost = jobs.extract_if(.., |job| is_lost(job));
    give_up(shared, lost.map(|job| released(&job)).collect(), error);
    let cancelled = jobs.extract_if(.., |job| {
        job.interruption() == Some(Interruption::Cancelled)
    });
    let cancelled = cancelled.map(|job| released(&job)).collect();
    pass_to_settler(shared, cancelled).await;
    jobs
}

fn released(job: &Arc<RunningJob>) -> Run {
    Run::released(Arc::clone(job), Duration::ZERO)
}

async fn pass_to_settler(shared: &Shared, group: Vec<Run>) {
    for run in group {
        shared.settle.send(run).await;
    }
}

/// Releases the job that has the only slot, after all later ones. In a shutdown the settler takes over if the first call fails.
pub(in crate::worker) async fn release_one(shared: &Shared, job: Arc<RunningJob>) {
    let mut group = vec![released(&job)];
    while let Err(error) = release(shared, &mut group, |_| false).await
        && is_repeated(shared, &error)
        && !shared.stop.is_cancelled()
    {
        if keep(shared, vec![Arc::clone(&job)], &error)
            .await
            .is_empty()
        {
            return;
        }
    }
    pass_to_settler(shared, group).await;
}

fn is_repeated(shared: &Shared, error: &Error) -> bool {
    keeps_order(shared) && !error.is_fatal()
}

/// Makes the call for a group, which is empty afterwards unless that fails. If the order matters, it is repeated for the
/// time of a lease. `outlasts_stop` says which errors lead to another try even during a shutdown.
async fn release(
    shared: &Shared,
    group: &mut Vec<Run>,
    outlasts_stop: impl Fn(&Error) -> bool,
) -> Result<()> {
    let until = Instant::now() + shared.settings.lease;
    let (mut backoff, mut failing, mut transient) = (TransientBackoff::new(), None, None);
    while let Err(error) = try_settle(shared, group).await {
        let is_stopping = shared.stop.is_cancelled();
        if !is_repeated(shared, &error) || (is_stopping && !outlasts_stop(&error)) {
            return Err(error);
        }
        if Instant::now() >= until {
            // A call with a transient error may still be on its way, so a later refusal must not hide it.
            return Err(transient.unwrap_or(error));
        }
        if failing.replace(shared.health.failing(&error)).is_none() {
            tracing::warn!(%error, "failed to release jobs; retrying before the next claim");
        }
        if error.is_transient() {
            transient = Some(error);
        }
        shared.pause_briefly(&mut backoff).await;
    }
    Ok(())
}
