//! Returns jobs that have not started to their queues, in their order.
//!
//! The settler would split such jobs between its calls, and on some backends each call puts its jobs before those of the last one.
//! So they are released here, the last ones first.
//!
//! A worker with one slot has to keep the order even if a call fails. It repeats the call and claims nothing meanwhile, but it gives
//! up on a call that has failed for a whole lease: jobs that the backend never takes back must not stop the others.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{MAX_GROUP, Run, give_up, try_settle};
use crate::{
    context::RunningJob,
    error::{Error, Result},
    retry::TransientBackoff,
    worker::{Shared, fetch::pace::is_harmless},
};

/// When the periods began in which failed calls are repeated. Each lasts for one lease.
struct Clocks {
    /// For refusals.
    began: Instant,
    /// For transient errors: when the backend has last accepted or refused a call.
    last_answer: Instant,
}

impl Clocks {
    fn start() -> Self {
        let now = Instant::now();
        Self {
            began: now,
            last_answer: now,
        }
    }
}

/// Releases jobs that have no slot.
///
/// If that fails, a worker with several slots passes them to the settler. One with a single slot lets their leases expire instead,
/// since the settler's retries would mix them up. But a job that a lost lease could make a dead letter always goes to the settler.
/// A worker only prefetches such jobs while it has several slots, or on a backend such as SQS that does not count lost leases apart.
pub(in crate::worker) async fn release_all(shared: &Shared, jobs: Vec<Arc<RunningJob>>) {
    let mut clocks = Clocks::start();
    let outlasts_stop = |error: &Error| error.is_transient() && !shared.settled.is_cancelled();
    let released = |job: &Arc<RunningJob>| Run::released(Arc::clone(job), Duration::ZERO);
    let groups = jobs.rchunks(MAX_GROUP).rev();
    let mut groups = Vec::from_iter(groups.map(|jobs| Vec::from_iter(jobs.iter().map(released))));
    let mut failed = Vec::new();
    while let Some(mut group) = groups.pop() {
        let Err(error) = release(shared, &mut group, &mut clocks, outlasts_stop).await else {
            continue;
        };
        if shared.slots.size() > 1 {
            pass_to_settler(shared, group).await;
        } else if !error.is_transient() && group.len() > 1 {
            // The backend may refuse only one of them.
            let second = group.split_off(group.len() / 2);
            groups.extend([group, second]);
        } else {
            failed.push((group, error));
        }
    }
    // In a shutdown the worker keeps the failed jobs, and reports them as abandoned.
    if shared.stop.is_cancelled() {
        return;
    }
    for (group, error) in failed {
        if is_harmless(&shared.queue, &shared.settings) {
            // This ends the renewal of their leases. They have to expire together, or a backend may recover them in another order.
            give_up(shared, group, &error);
        } else {
            pass_to_settler(shared, group).await;
        }
    }
}

async fn pass_to_settler(shared: &Shared, group: Vec<Run>) {
    for run in group {
        shared.settle.send(run).await;
    }
}

/// Releases the job that has the only slot. No release has to follow this one, so the settler may take over if it fails.
pub(in crate::worker) async fn release_one(shared: &Shared, job: Arc<RunningJob>) {
    let mut group = vec![Run::released(job, Duration::ZERO)];
    let _ = release(shared, &mut group, &mut Clocks::start(), |_| false).await;
    pass_to_settler(shared, group).await;
}

/// Makes the call for a group, which is empty afterwards unless that fails. `outlasts_stop` says which errors lead to another
/// try even during a shutdown.
async fn release(
    shared: &Shared,
    group: &mut Vec<Run>,
    clocks: &mut Clocks,
    outlasts_stop: impl Fn(&Error) -> bool,
) -> Result<()> {
    let is_repeated = |error: &Error, since: Instant| {
        shared.slots.size() == 1
            && (!shared.stop.is_cancelled() || outlasts_stop(error))
            && !error.is_fatal()
            && since.elapsed() < shared.settings.lease
    };
    let (mut backoff, mut failing) = (TransientBackoff::new(), None);
    loop {
        let result = try_settle(shared, group).await;
        let since = match &result {
            Err(error) if error.is_transient() => clocks.last_answer,
            _ => {
                clocks.last_answer = Instant::now();
                clocks.began
            }
        };
        match result {
            Err(error) if is_repeated(&error, since) => {
                if failing.replace(shared.health.failing(&error)).is_none() {
                    tracing::warn!(%error, "failed to release jobs; retrying before the next claim");
                }
                shared.pause_briefly(&mut backoff).await;
            }
            ended => return ended,
        }
    }
}
