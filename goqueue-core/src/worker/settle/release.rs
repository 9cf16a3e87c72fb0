//! Returns jobs that have not started to their queues, in their order.
//!
//! The settler would split such jobs between its calls, and on some backends each call puts its jobs before those of the last one.
//! So they are released here, the last ones first.
//!
//! A worker with one slot has to keep the order even if a call fails. It repeats the call and claims nothing meanwhile, but only
//! for the length of a lease: jobs that the backend never takes back must not stop the others.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{MAX_GROUP, Run, give_up, try_settle};
use crate::{
    context::RunningJob,
    error::{Error, Result},
    retry::TransientBackoff,
    worker::Shared,
};

/// Releases jobs that have no slot.
///
/// If that fails, a worker with several slots passes them to the settler. One with a single slot lets their leases expire instead,
/// since the settler's retries would mix them up.
pub(in crate::worker) async fn release_all(shared: &Shared, jobs: Vec<Arc<RunningJob>>) {
    let began = Instant::now();
    let outlasts_stop = |error: &Error| error.is_transient() && !shared.settled.is_cancelled();
    let released = |job: &Arc<RunningJob>| Run::released(Arc::clone(job), Duration::ZERO);
    let groups = jobs.rchunks(MAX_GROUP).rev();
    let mut groups = Vec::from_iter(groups.map(|jobs| Vec::from_iter(jobs.iter().map(released))));
    let mut failed = Vec::new();
    while let Some(mut group) = groups.pop() {
        let Err(error) = release(shared, &mut group, began, outlasts_stop).await else {
            continue;
        };
        if shared.slots.size() > 1 {
            for run in group {
                shared.settle.send(run).await;
            }
        } else if !error.is_transient() && group.len() > 1 {
            // The backend may refuse only one of them.
            let second = group.split_off(group.len() / 2);
            groups.extend([group, second]);
        } else {
            failed.push((group, error));
        }
    }
    // In a shutdown the worker keeps them, and reports them as abandoned.
    if !shared.stop.is_cancelled() {
        // All at once, since a backend may recover them in the order in which their leases expire.
        for (group, error) in failed {
            give_up(shared, group, &error);
        }
    }
}

/// Releases the job that has the only slot. No release has to follow this one, so the settler may take over if it fails.
pub(in crate::worker) async fn release_one(shared: &Shared, job: Arc<RunningJob>) {
    let mut group = vec![Run::released(job, Duration::ZERO)];
    let _ = release(shared, &mut group, Instant::now(), |_| false).await;
    if let Some(run) = group.pop() {
        shared.settle.send(run).await;
    }
}

/// Makes the call for a group, which is empty afterwards unless that fails. `outlasts_stop` says which errors lead to another
/// try even during a shutdown.
///
/// A refusal is repeated for a lease from when the whole release `began`. Transient errors have that time anew for each group.
async fn release(
    shared: &Shared,
    group: &mut Vec<Run>,
    began: Instant,
    outlasts_stop: impl Fn(&Error) -> bool,
) -> Result<()> {
    let own_start = Instant::now();
    let is_repeated = |error: &Error| {
        let began = if error.is_transient() {
            own_start
        } else {
            began
        };
        shared.slots.size() == 1
            && (!shared.stop.is_cancelled() || outlasts_stop(error))
            && !error.is_fatal()
            && began.elapsed() < shared.settings.lease
    };
    let (mut backoff, mut failing) = (TransientBackoff::new(), None);
    loop {
        match try_settle(shared, group).await {
            Err(error) if is_repeated(&error) => {
                if failing.replace(shared.health.failing(&error)).is_none() {
                    tracing::warn!(%error, "failed to release jobs; retrying before the next claim");
                }
                shared.pause_briefly(&mut backoff).await;
            }
            ended => return ended,
        }
    }
}
