//! Returns jobs that have not started to their queues, in their order.
//!
//! The settler would split such jobs between its calls, and on some backends each call puts its jobs before those of the last one.
//! So they are released here, the last ones first. If a call fails, a worker with one slot [keeps](super::kept) them.

use std::{sync::Arc, time::Duration};

use super::{MAX_GROUP, Run, kept, try_settle};
use crate::{context::RunningJob, error::Result, retry::TransientBackoff, worker::Shared};

/// Releases jobs that must not start now. They come before all jobs that were released earlier.
pub(in crate::worker) async fn release_all(shared: &Arc<Shared>, jobs: Vec<Arc<RunningJob>>) {
    let released = |job| Run::released(job, Duration::ZERO);
    let mut runs = Vec::from_iter(jobs.into_iter().map(released));
    let is_behind_kept = |run: &mut Run| shared.settle.kept.holds_back(&run.running.lease().queue);
    kept::add(shared, runs.extract_if(.., is_behind_kept).collect(), None);
    if let Err(error) = release(shared, &mut runs).await {
        kept::add(shared, runs, Some(&error));
    }
}

/// Makes the calls. After an error, `runs` has the jobs that the worker has to keep.
///
/// A stopping worker keeps none. It repeats a call after a transient error, and abandons the single jobs that the backend refuses.
pub(super) async fn release(shared: &Shared, runs: &mut Vec<Run>) -> Result<()> {
    let (mut most, mut backoff) = (MAX_GROUP, TransientBackoff::new());
    while !runs.is_empty() && !shared.settled.is_cancelled() {
        let mut group = runs.split_off(runs.len().saturating_sub(most));
        let Err(error) = try_settle(shared, &mut group).await else {
            most = MAX_GROUP.min(most * 2);
            continue;
        };
        let is_stopping = shared.stop.is_cancelled();
        if !keeps_order(shared) || (error.is_fatal() && !is_stopping) {
            for run in group {
                shared.settle.send(run).await;
            }
        } else if !is_stopping {
            runs.append(&mut group);
            return Err(error);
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

/// Returns whether the order of releases matters. It does not on SQS, which keeps the order of a key by itself and has no other
/// order. Nor could the worker learn there whether a failed release has taken effect.
fn keeps_order(shared: &Shared) -> bool {
    shared.slots.size() == 1 && shared.queue.capabilities().stale_settle
}
