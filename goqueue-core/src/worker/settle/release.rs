//! Returns jobs that have not started to their queues, in their order.
//!
//! The settler would split such jobs between its calls, and on some backends each call puts its jobs before those of the last one.
//! So they are released here, the last ones first. If a call fails, a worker with one slot [keeps](super::kept) them.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::Instant;

use super::{MAX_GROUP, Run, kept, try_settle};
use crate::{
    context::RunningJob, driver::Reserved, error::Result, retry::TransientBackoff, worker::Shared,
};

/// Releases jobs that must not start now. To keep the order of a queue, callers have to release its later jobs first.
pub(in crate::worker) async fn release_all(shared: &Arc<Shared>, jobs: Vec<Arc<RunningJob>>) {
    let released = |job| Run::released(job, Duration::ZERO);
    release_or_keep(shared, jobs.into_iter().map(released).collect()).await;
}

impl Shared {
    /// Undoes a claim that began at `asked`. Its jobs do not count as released in the statistics.
    pub(crate) async fn give_back(self: &Arc<Self>, jobs: Vec<Reserved>, asked: Instant) {
        let uncounted = |job| {
            let mut run = Run::released(self.running.add(job, asked), Duration::ZERO);
            run.is_counted = false;
            run
        };
        release_or_keep(self, jobs.into_iter().map(uncounted).collect()).await;
    }
}

async fn release_or_keep(shared: &Arc<Shared>, mut runs: Vec<Run>) {
    let joins_kept = |run: &mut Run| shared.settle.kept.holds_back(&run.running.lease().queue);
    kept::add(shared, runs.extract_if(.., joins_kept).collect());
    if release(shared, &mut runs, false).await.is_err() {
        kept::add(shared, runs);
    }
}

/// Sends the releases to the backend in groups. After an error, `runs` has the jobs that the worker has to keep.
///
/// `is_last` marks the last try of a stopping worker. Then a call with a transient error is repeated for some seconds. A group that
/// the backend refuses is split, and the single jobs that are still refused are abandoned.
pub(super) async fn release(shared: &Shared, runs: &mut Vec<Run>, is_last: bool) -> Result<()> {
    let (mut most, mut backoff) = (MAX_GROUP, TransientBackoff::new());
    while !runs.is_empty() {
        let mut group = runs.split_off(runs.len().saturating_sub(most));
        let Err(error) = try_settle(shared, &mut group).await else {
            most = MAX_GROUP.min(most * 2);
            continue;
        };
        if !keeps_order(shared) || error.is_fatal() {
            leave_to_settler(shared, group).await;
        } else if !is_last {
            runs.append(&mut group);
            return Err(error);
        } else if error.is_transient() && shared.must_give_up() {
            runs.clear();
        } else if error.is_transient() {
            runs.append(&mut group);
            shared.pause_briefly(&mut backoff).await;
        } else if group.len() > 1 {
            most = group.len() / 2;
            runs.append(&mut group);
        }
    }
    Ok(())
}

/// Has the settler repeat these releases, in no particular order.
async fn leave_to_settler(shared: &Shared, runs: Vec<Run>) {
    for run in runs {
        // A kept job was set aside, and a drain would not wait for it.
        run.running.is_refused.store(false, Ordering::Release);
        shared.settle.send(run).await;
    }
}

/// Returns whether the order of releases matters. It does not on SQS, which keeps the order of a key by itself and has no other
/// order. Nor could the worker learn there whether a failed release has taken effect.
fn keeps_order(shared: &Shared) -> bool {
    shared.slots.size() == 1 && shared.queue.capabilities().stale_settle
}
