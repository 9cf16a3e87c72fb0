//! The jobs that are reserved beyond the free slots.
//!
//! They wait here, and are admitted like any other job once they have a slot. So no feature knows
//! of them.

use std::{collections::VecDeque, mem, sync::Arc, time::Duration};

use futures_util::FutureExt;
use tokio::{
    task::yield_now,
    time::{Instant, timeout_at},
};
use tokio_util::task::TaskTracker;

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
}

impl Prefetch {
    pub(super) fn len(&self) -> usize {
        self.jobs.len()
    }

    /// Returns the size of the bodies of all jobs.
    pub(super) fn bytes(&self) -> usize {
        self.jobs.iter().map(|one| one.job.body().len()).sum()
    }

    pub(super) fn add(&mut self, job: Arc<RunningJob>, patience: Duration) {
        self.jobs.push_back(Waiting {
            job,
            until: Instant::now() + patience,
        });
    }

    /// Starts jobs as slots become free, until at most `left` wait. Ends early if the worker stops,
    /// or at a job that was stopped or has waited too long.
    pub(super) async fn feed(&mut self, shared: &Shared, left: usize) {
        let may_start = |Waiting { job, .. }: &&Waiting| {
            job.interruption().is_none() && Instant::now() < job.expires_at()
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
            while let Some(next) = self.jobs.front().filter(may_start)
                && let Some(slot) = free.fill_one(&next.job.lease().queue)
            {
                jobs.extend(self.jobs.pop_front().map(|waiting| Ready {
                    running: waiting.job,
                    slot,
                    task: shared.tasks.token(),
                }));
            }
            shared.start(jobs);
        }
    }

    /// Like [`feed`](Self::feed), but releases all jobs if that ends early. Returns whether it did.
    pub(super) async fn feed_or_release(&mut self, shared: &Shared, left: usize) -> bool {
        self.feed(shared, left).await;

        let is_stuck = self.jobs.len() > left;
        if is_stuck {
            mem::take(self).release(shared).await;
        }
        is_stuck
    }

    /// Releases all jobs in a task of its own.
    pub(super) fn release_in(self, tasks: &TaskTracker, shared: &Arc<Shared>) {
        let shared = Arc::clone(shared);
        tasks.spawn(async move { self.release(&shared).await }.boxed());
    }

    /// Returns all jobs to the front of their queues.
    async fn release(self, shared: &Shared) {
        let jobs = self.jobs.into_iter().map(|waiting| waiting.job);
        settle::release_all(shared, jobs.collect()).await;
    }
}
