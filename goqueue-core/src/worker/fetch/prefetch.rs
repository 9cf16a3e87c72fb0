//! The jobs that are reserved beyond the free slots.
//!
//! They wait here, and are admitted like any other job once they have a slot. So no feature knows of them.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tokio::{
    sync::OwnedMutexGuard,
    task::yield_now,
    time::{Instant, timeout_at},
};

use super::prepare_and_start;
use crate::{
    context::RunningJob,
    worker::{Ready, Shared, settle},
};

#[derive(Debug, Default)]
pub(super) struct Prefetch {
    /// The jobs that have no slot yet, each with the end of its wait.
    jobs: VecDeque<(Arc<RunningJob>, Instant)>,
    /// With one slot, locks `Shared::ahead` until those jobs have started or are released.
    in_use: Option<OwnedMutexGuard<()>>,
}

impl Prefetch {
    pub(super) fn len(&self) -> usize {
        self.jobs.len()
    }

    pub(super) async fn add(&mut self, shared: &Shared, job: Arc<RunningJob>, patience: Duration) {
        if shared.slots.size() > 1 {
            // With several slots, the list is refilled before it is empty, so a job that waits for the lock would wait for the whole backlog.
            self.in_use = None;
        } else if self.in_use.is_none() {
            self.in_use = Some(Arc::clone(&shared.ahead).lock_owned().await);
        }
        self.jobs.push_back((job, Instant::now() + patience));
    }

    /// Starts jobs as slots become free, until at most `left` wait. Ends early if the worker stops, or at a job that was stopped or
    /// has waited too long.
    pub(super) async fn feed(&mut self, shared: &Arc<Shared>, left: usize) {
        let may_start = |(job, _): &&(Arc<RunningJob>, Instant)| {
            job.interruption().is_none() && Instant::now() < job.expires_at()
        };
        while self.jobs.len() > left
            && let Some(&(_, until)) = self.jobs.front().filter(may_start)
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
                jobs.extend(self.jobs.pop_front().map(|(running, _)| Ready {
                    running,
                    slot,
                    task: shared.tasks.token(),
                }));
            }
            prepare_and_start(shared, jobs);
        }
        self.in_use.take_if(|_| self.jobs.is_empty());
    }

    /// Like [`feed`](Self::feed), but releases all jobs if that ends early. Returns whether it did.
    pub(super) async fn feed_or_release(&mut self, shared: &Arc<Shared>, left: usize) -> bool {
        self.feed(shared, left).await;
        let is_stuck = self.jobs.len() > left;
        if is_stuck {
            self.release(shared).await;
        }
        is_stuck
    }

    /// Returns all jobs to the front of their queues.
    pub(super) async fn release(&mut self, shared: &Shared) {
        let jobs = Vec::from_iter(self.jobs.drain(..).map(|(job, _)| job));
        settle::release(shared, jobs, true).await;
        self.in_use = None;
    }
}
