//! The jobs that are reserved beyond the free slots.
//!
//! They wait here, and are admitted like any other job once they have a slot. So no feature knows of them.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tokio::{
    task::yield_now,
    time::{Instant, timeout_at},
};

use super::prepare_and_start;
use crate::{
    context::RunningJob,
    worker::{Decision, Ready, Run, Shared},
};

/// The jobs that have no slot yet, each with the end of its wait.
#[derive(Debug, Default)]
pub(super) struct Prefetch(VecDeque<(Arc<RunningJob>, Instant)>);

impl Prefetch {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn add(&mut self, job: Arc<RunningJob>, patience: Duration) {
        self.0.push_back((job, Instant::now() + patience));
    }

    /// Starts jobs as slots become free, until at most `left` wait. Ends early if the worker stops, or at a job that was stopped or
    /// has waited too long.
    pub(super) async fn feed(&mut self, shared: &Arc<Shared>, left: usize) {
        let may_start = |(job, _): &&(Arc<RunningJob>, Instant)| {
            job.interruption().is_none() && Instant::now() < job.expires_at()
        };
        while self.0.len() > left
            && let Some(&(_, until)) = self.0.front().filter(may_start)
        {
            // Lets short jobs finish, so that the next ones start together.
            yield_now().await;
            let free = timeout_at(until, shared.slots.take_free());
            let Some(Ok(mut free)) = shared.stop.run_until_cancelled(free).await else {
                return;
            };
            let mut jobs = Vec::new();
            while self.0.front().filter(may_start).is_some()
                && let Some(slot) = free.fill_one()
            {
                jobs.extend(self.0.pop_front().map(|(running, _)| Ready {
                    running,
                    slot,
                    task: shared.tasks.token(),
                }));
            }
            prepare_and_start(shared, jobs);
        }
    }

    /// Like [`feed`](Self::feed), but releases all jobs if that ends early. Returns whether it did.
    pub(super) async fn feed_or_release(&mut self, shared: &Arc<Shared>, left: usize) -> bool {
        self.feed(shared, left).await;
        let is_stuck = self.0.len() > left;
        if is_stuck {
            self.release(shared).await;
        }
        is_stuck
    }

    /// Returns all jobs to the front of their queues.
    pub(super) async fn release(&mut self, shared: &Shared) {
        while let Some((job, _)) = self.0.pop_front() {
            let run = Run::new(job, Decision::released());
            shared.settle.send(run).await;
        }
    }
}
