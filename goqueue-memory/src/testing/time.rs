//! The clock of a [`TestQueue`].

use std::{
    ops::Bound::{Excluded, Unbounded},
    time::{Duration, SystemTime},
};

use goqueue_core::{Report, Result, WorkerBuilder};

use super::{TestQueue, any};
use crate::store::Store;

/// The shortest time after which jobs that are due, but were held back, are tried again.
const SHORTEST_RECHECK: Duration = Duration::from_secs(1);
/// The pause between those tries grows: it is the time for which the jobs have been held back,
/// divided by this number.
const RECHECK_FRACTION: u32 = 32;

impl TestQueue {
    /// Returns the time of the queue's clock, as `Queue::now` and `JobContext::now` do. It starts
    /// at the system's time, and runs with tokio's clock.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        self.queue.now()
    }

    /// Moves the queue's clock in one jump, as if no worker had been running. Delayed jobs, retries
    /// and schedules become due, rates start over, and deadlines, leases and holds of unique keys
    /// expire. Runs no job.
    pub fn advance(&self, by: Duration) {
        self.driver.advance(by);
    }

    /// Lets this much time pass, as if a worker were running. It [drains](Self::drain) the queue,
    /// moves the clock to the next job or schedule that becomes due, and so on. Returns the sum of
    /// the reports.
    ///
    /// A job that a `Limit` holds back may start late, by a second or by 3 % of its wait.
    ///
    /// # Errors
    /// See [`drain`](Self::drain).
    pub async fn run_for(&self, time: Duration) -> Result<Report> {
        let drain = || any::drain_all(&self.queue, |worker| worker.into_factory()?());
        self.pass(time, drain).await
    }

    /// Like [`run_for`](Self::run_for), with your own worker as in
    /// [`drain_with`](Self::drain_with).
    ///
    /// # Errors
    /// See [`drain`](Self::drain).
    pub async fn run_for_with(&self, time: Duration, worker: WorkerBuilder) -> Result<Report> {
        let mut build = worker.into_factory()?;
        let drain = move || {
            let worker = build();
            async { worker?.drain().await }
        };
        self.pass(time, drain).await
    }

    async fn pass<F: Future<Output = Result<Report>>>(
        &self,
        mut left: Duration,
        mut drain: impl FnMut() -> F,
    ) -> Result<Report> {
        let mut total = Report::default();
        let mut held_back = 0;
        let mut held_for = Duration::ZERO;

        loop {
            let began = self.driver.store()?.now;
            any::add(&mut total, &drain().await?);
            if left.is_zero() {
                return Ok(total);
            }

            let (due, next) = self.driver.store()?.outlook(began);
            if std::mem::replace(&mut held_back, due) != due {
                held_for = Duration::ZERO;
            }

            // The store cannot tell when a limit has room again.
            let recheck = (due > 0).then(|| SHORTEST_RECHECK.max(held_for / RECHECK_FRACTION));
            let step = next.into_iter().chain(recheck).fold(left, Duration::min);

            self.advance(step);
            held_for += step;
            left -= step;
        }
    }
}

impl Store {
    /// Returns the number of due jobs, and the time until the next scheduled job or timer is due.
    /// The clock runs during a drain, which may therefore have missed the timers after
    /// `drained_at`.
    fn outlook(&mut self, drained_at: Duration) -> (usize, Option<Duration>) {
        let mut due = 0;
        let mut next = None;
        for name in self.queues() {
            let queue = self.queue(&name);
            due += queue.waiting.range(..=queue.last_due()).count();

            let later = queue
                .waiting
                .range((Excluded(queue.last_due()), Unbounded))
                .next();
            let until_job = later.map(|((at, _), _)| queue.until(*at));
            next = next.into_iter().chain(until_job).min();
        }

        // A pause ends when its record expires.
        let timer = self.next_timer(drained_at, due > 0);
        let until_timer = timer.map(|at| at.saturating_sub(self.now));
        (due, next.into_iter().chain(until_timer).min())
    }
}
