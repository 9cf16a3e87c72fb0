//! Reserves more jobs than there are free slots, which makes calls larger and fewer.
//!
//! The surplus waits here, and is admitted like any other job once it has a slot. So no feature knows of prefetching.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tokio::{
    task::yield_now,
    time::{Instant, timeout_at},
};

use super::slots::Slots;
use crate::context::{RunningJob, Slot};

/// A worker prefetches the jobs that it expects to start within this time.
const AHEAD: Duration = Duration::from_millis(100);
/// How long a prefetched job may wait for a slot before it is left to other workers.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// The jobs of the last reservation that have no slot yet.
#[derive(Debug)]
pub(super) struct Prefetch {
    limit: usize,
    /// When the last reservation began, and how many of its jobs have started.
    last: (Instant, usize),
    waiting: VecDeque<Arc<RunningJob>>,
}

impl Prefetch {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            last: (Instant::now(), 0),
            waiting: VecDeque::new(),
        }
    }

    /// Returns how many jobs to reserve beyond the free slots: none while jobs are slow.
    pub(super) fn extra(&self) -> usize {
        let (asked, started) = self.last;
        let rate = started as f64 / asked.elapsed().as_secs_f64().max(1e-6);
        // Rises in steps, since one short job says little about the next ones.
        ((rate * AHEAD.as_secs_f64()) as usize)
            .min(started * 2)
            .min(self.limit)
    }

    /// Records how many jobs of a reservation had a slot at once.
    pub(super) fn started(&mut self, asked: Instant, jobs: usize) {
        self.last = (asked, jobs);
    }

    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < self.limit
    }

    pub(super) fn add(&mut self, job: Arc<RunningJob>) {
        self.waiting.push_back(job);
    }

    /// Calls `start` with the waiting jobs as slots become free. Ends early at a job that was stopped, or when the
    /// jobs have waited too long.
    pub(super) async fn feed(
        &mut self,
        slots: &Slots,
        start: impl Fn(Vec<(Arc<RunningJob>, Slot)>),
    ) {
        let until = Instant::now() + LONGEST_WAIT;
        let may_start = |job: &Arc<RunningJob>| job.interruption().is_none();
        while self.waiting.front().is_some_and(may_start) && Instant::now() < until {
            // Lets short jobs finish, so that the next ones start together.
            yield_now().await;
            let Ok(mut free) = timeout_at(until, slots.take_free()).await else {
                return;
            };
            let mut jobs = Vec::new();
            while self.waiting.front().is_some_and(may_start)
                && let Some(slot) = free.fill_one()
            {
                jobs.extend(self.waiting.pop_front().map(|job| (job, slot)));
            }
            self.last.1 += jobs.len();
            start(jobs);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Takes the jobs that have not started.
    pub(super) fn take_rest(&mut self) -> VecDeque<Arc<RunningJob>> {
        std::mem::take(&mut self.waiting)
    }
}
