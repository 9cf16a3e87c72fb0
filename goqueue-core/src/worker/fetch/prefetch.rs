//! The jobs that are reserved beyond the free slots.
//!
//! They wait here, and are admitted like any other job once they have a slot. So no feature knows of them.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::{
    task::yield_now,
    time::{Instant, timeout_at},
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::prepare_and_start;
use crate::{
    context::RunningJob,
    worker::{Ready, Shared, settle},
};

#[derive(Debug, Default)]
pub(super) struct Prefetch {
    jobs: VecDeque<Waiting>,
}

/// A job that has no slot yet.
#[derive(Debug)]
struct Waiting {
    job: Arc<RunningJob>,
    /// When it is released if it still has no slot.
    until: Instant,
    _unstarted: TaskTrackerToken,
}

impl Prefetch {
    pub(super) fn len(&self) -> usize {
        self.jobs.len()
    }

    pub(super) fn add(&mut self, shared: &Shared, job: Arc<RunningJob>, patience: Duration) {
        self.jobs.push_back(Waiting {
            job,
            until: Instant::now() + patience,
            _unstarted: shared.unstarted.token(),
        });
    }

    /// Starts jobs as slots become free, until at most `left` wait. Ends early if the worker stops, or at a job that was stopped,
    /// has waited too long, or may have been released.
    pub(super) async fn feed(&mut self, shared: &Arc<Shared>, left: usize) {
        let may_start = |Waiting { job, .. }: &&Waiting| {
            job.interruption().is_none()
                && Instant::now() < job.expires_at()
                && !job.is_settling.load(Relaxed)
        };
        while self.jobs.len() > left
            && let Some(&Waiting { until, .. }) = self.jobs.front().filter(may_start)
        {
            // Lets short jobs finish, so that the next ones start together.
            yield_now().await;
            let free = timeout_at(until, shared.slots.take_free());
            let Some(Ok(mut free)) = shared.stop.run_until_cancelled(free).await else {
                return;
            };
            let mut jobs = Vec::new();
            while self.jobs.front().filter(may_start).is_some()
                && let Some(slot) = free.fill_one()
            {
                jobs.extend(self.jobs.pop_front().map(|waiting| Ready {
                    running: waiting.job,
                    slot,
                    task: shared.tasks.token(),
                }));
            }
            prepare_and_start(shared, jobs);
        }
    }

    /// Like [`feed`](Self::feed), but returns all jobs to the front of their queues if that ends early. Returns whether it
    /// has ended early. With one slot, jobs that the backend does not take back stay here.
    pub(super) async fn feed_or_release(&mut self, shared: &Arc<Shared>, left: usize) -> bool {
        self.feed(shared, left).await;
        if self.jobs.len() <= left {
            return false;
        }
        let mut kept = Self::default();
        for job in settle::release_or_keep(shared, self.running_jobs()).await {
            // The failed release has started no job for the time of a lease, so the jobs get as long before the next release.
            kept.add(shared, job, shared.settings.lease);
        }
        // Only now, so that `Shared::unstarted` is never empty while jobs are kept.
        *self = kept;
        true
    }

    /// Releases all jobs in a task of its own.
    pub(super) fn release_in(self, tasks: &TaskTracker, shared: &Arc<Shared>) {
        let shared = Arc::clone(shared);
        tasks.spawn(async move {
            settle::release_all(&shared, self.running_jobs()).await;
            drop(self);
        });
    }

    fn running_jobs(&self) -> Vec<Arc<RunningJob>> {
        Vec::from_iter(self.jobs.iter().map(|waiting| Arc::clone(&waiting.job)))
    }
}
