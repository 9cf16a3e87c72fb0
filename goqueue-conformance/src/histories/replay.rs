//! Runs the operations of a history on a driver and on the model, and compares their results.

use std::{collections::HashSet, time::Duration};

use goqueue_core::{
    JobId,
    driver::{
        Lease, LeaseOutcome, NewJob, PushOutcome, QueueShare, ReserveRequest, Reserved, UniqueKey,
        Verdict,
    },
};
use goqueue_memory::Store;
use tokio::time::{Instant, sleep};

use super::{
    history::QUEUES,
    ops::{Ending, Op},
};
use crate::tools::{Bench, Client, FAR, listed, queue_name};

/// What was expected and what happened.
#[derive(Debug)]
pub(super) struct Broken(pub(super) String);

/// Stops the replay unless the condition holds.
macro_rules! same {
    ($kept:expr, $($what:tt)+) => {
        if !$kept {
            return Err(Broken(format!($($what)+)));
        }
    };
}
pub(super) use same;

/// The replay of one history on a driver and on the model.
///
/// Time is divided into steps. Operations run at the start of a step, and jobs become due in the
/// middle of one. A real clock does not stand still for the operations. So on a real clock, the
/// replay waits for a duration of one step to pass right after the operation that sets it, and
/// longer durations never end.
pub(super) struct Replay<'b> {
    bench: &'b Bench<'b>,
    clients: [Client; 2],
    pub(super) model: Store,
    step: Duration,
    began: Instant,
    steps: u32,
    pub(super) jobs: Vec<JobId>,
    /// The jobs that have not changed since they were pushed without a delay or an ordering key.
    unchanged: HashSet<JobId>,
    deliveries: Vec<Delivery>,
}

/// A delivery of the same job by the driver and by the model.
#[derive(Clone, Debug)]
struct Delivery {
    lease: Lease,
    in_model: Lease,
    /// When the lease expires.
    until: Duration,
}

impl<'b> Replay<'b> {
    pub(super) fn new(bench: &'b Bench<'b>, another: Client) -> Self {
        let granularity = bench.can().delay.granularity;
        let shortest = if bench.timing.is_virtual {
            bench.timing.tolerance
        } else {
            Duration::from_millis(20)
        };

        Self {
            bench,
            clients: [bench.client(), another],
            model: Store::default(),
            step: shortest.max(granularity) * 2,
            began: Instant::now(),
            steps: 0,
            jobs: Vec::new(),
            unchanged: HashSet::new(),
            deliveries: Vec::new(),
        }
    }

    pub(super) async fn run(mut self, history: &[Op]) -> Result<(), Broken> {
        for op in history {
            self.play(op).await?;
            if !self.bench.timing.is_virtual && op.sets_next_step() {
                self.advance(1).await;
            }
        }
        self.compare().await
    }

    /// Returns when the current step started.
    pub(super) fn now(&self) -> Duration {
        self.step * self.steps
    }

    /// Returns a duration that ends in the middle of a step.
    fn time(&self, steps: u32) -> Duration {
        if steps > 1 && !self.bench.timing.is_virtual {
            return FAR;
        }
        (self.step * steps).saturating_sub(self.step / 2 * steps.min(1))
    }

    async fn play(&mut self, op: &Op) -> Result<(), Broken> {
        match op {
            Op::Push {
                queue,
                delay,
                ordering,
                unique,
            } => self.push(*queue, *delay, *ordering, *unique).await,
            Op::Reserve {
                by,
                shares,
                max,
                lease,
            } => self.reserve(*by, shares, *max, *lease).await,
            Op::Extend { lease, by } => self.extend(*lease, *by).await,
            Op::Settle { lease, end } => self.settle(*lease, *end).await,
            Op::Elapse { steps } => self.elapse(*steps).await,
            Op::Requeue { queue, job } => self.requeue(*queue, *job).await,
            Op::Delete { queue, job } => self.delete(*queue, *job).await,
            Op::Purge { queue } => self.purge(*queue).await,
        }
    }

    async fn push(
        &mut self,
        queue: usize,
        delay: u32,
        ordering: Option<u8>,
        unique: Option<(u8, u32)>,
    ) -> Result<(), Broken> {
        let client = self.at(queue);
        let job = NewJob {
            delay: self.time(delay),
            ordering_key: ordering.map(|key| format!("key {key}")),
            unique: unique.map(|(key, hold)| UniqueKey {
                key: format!("unique {key}"),
                hold: self.time(hold),
            }),
            ..client.job(format!("job {}", self.jobs.len()))
        };

        let expected = self.model.push(job.clone());
        self.jobs.push(job.id);
        if delay == 0 && ordering.is_none() {
            self.unchanged.insert(job.id);
        }

        let outcome = client.push(job.clone()).await;
        let is_same = match (&expected, &outcome) {
            (PushOutcome::Stored, PushOutcome::Stored) => true,
            (PushOutcome::Duplicate(of), PushOutcome::Duplicate(told)) => of == told,
            _ => false,
        };
        same!(
            is_same,
            "expected: pushing {job:?} returns {expected:?}\nhappened: {outcome:?}"
        );
        Ok(())
    }

    async fn reserve(
        &mut self,
        by: usize,
        shares: &[(usize, usize)],
        max: usize,
        lease: u32,
    ) -> Result<(), Broken> {
        let expected = self.counts(shares, max);
        let total: usize = expected.iter().map(|(_, count)| count).sum();

        let lease = self.time(lease);
        // A short lease could expire between two claims of the reservation.
        let first = if self.bench.timing.is_virtual {
            lease
        } else {
            FAR
        };
        let jobs = self.reserved(by, shares, max, first, total).await?;

        for (queue, count) in expected {
            let name = QUEUES[queue];
            let got = jobs
                .iter()
                .filter(|job| job.lease.queue.as_str() == name)
                .count();
            same!(
                got == count,
                "expected: {count} jobs of queue `{name}` for the shares {shares:?} and a maximum of {max}\n\
                happened: {got} jobs: {}",
                listed(&jobs)
            );
        }
        self.in_order(&jobs)?;

        for job in jobs {
            if first != lease {
                self.clients[by].extend(&job.lease, lease).await;
            }
            self.deliver(job, lease)?;
        }

        Ok(())
    }

    /// Returns how many jobs a reservation takes from each queue: its share first, then the rest in
    /// the order of the queues.
    fn counts(&mut self, shares: &[(usize, usize)], max: usize) -> Vec<(usize, usize)> {
        let mut room = max;
        let mut ready = |queue: usize| self.model.queue(&queue_name(QUEUES[queue])).ready().len();
        let mut counts: Vec<_> = shares
            .iter()
            .map(|(queue, share)| {
                let count = ready(*queue).min(*share).min(room);
                room -= count;
                (*queue, count)
            })
            .collect();

        for (queue, count) in &mut counts {
            let more = (ready(*queue) - *count).min(room);
            room -= more;
            *count += more;
        }

        counts
    }

    /// Reserves jobs, and retries for a moment until the expected number is visible.
    async fn reserved(
        &self,
        by: usize,
        shares: &[(usize, usize)],
        max: usize,
        lease: Duration,
        expected: usize,
    ) -> Result<Vec<Reserved>, Broken> {
        let client = &self.clients[by];
        let queues: Vec<_> = shares
            .iter()
            .map(|(queue, share)| QueueShare {
                queue: self.at(*queue).queue,
                share: *share,
            })
            .collect();

        let mut jobs: Vec<Reserved> = Vec::new();
        let since = Instant::now();
        loop {
            for queue in &queues {
                client.on(queue.queue.as_str()).upkeep().await;
            }

            let request = ReserveRequest::new(queues.clone(), max - jobs.len(), lease);
            let more = client.driver.reserve(request).await;
            let more = more.map_err(|e| Broken(format!("reserve failed: {e}")))?;
            jobs.extend(more);

            if jobs.len() >= expected
                || since.elapsed() > self.bench.timing.late() * 2 / 5
                || jobs.len() == max
            {
                return Ok(jobs);
            }
            sleep(self.bench.timing.tolerance / 50).await;
        }
    }

    /// Checks that jobs that have not changed since their push are delivered in the order of their
    /// pushes.
    fn in_order(&mut self, jobs: &[Reserved]) -> Result<(), Broken> {
        if !self.bench.can().ordering {
            return Ok(());
        }

        for name in QUEUES {
            let of_queue = |job: &&Reserved| job.lease.queue.as_str() == name;
            let got: Vec<_> = jobs
                .iter()
                .filter(of_queue)
                .map(|job| job.lease.id)
                .collect();
            let is_unchanged = |id: &JobId| self.unchanged.contains(id);
            let got: Vec<_> = got.into_iter().filter(is_unchanged).collect();

            let ready = self.model.queue(&queue_name(name)).ready();
            let first = ready.into_iter().filter(is_unchanged);
            let first: Vec<_> = first.take(got.len()).collect();
            same!(
                got == first,
                "expected: the first new jobs of queue `{name}`, {first:?}\n\
                 happened: {got:?}"
            );
        }

        Ok(())
    }

    fn deliver(&mut self, job: Reserved, lease: Duration) -> Result<(), Broken> {
        let id = job.lease.id;
        let told = format!("{job:?}");
        let queue = self.model.queue(&job.lease.queue);
        let Some(expected) = queue.claim_job(id, lease) else {
            let expected = "only jobs that are due and not leased are reserved";
            return Err(Broken(format!("expected: {expected}\nhappened: {told}")));
        };
        self.unchanged.remove(&id);

        let lost = if self.bench.can().lost_deliveries {
            expected.lost
        } else {
            0
        };
        same!(
            expected.attempt == job.attempt && expected.body == job.body && lost == job.lost,
            "expected: attempt {} of the job with body {:?}, with {lost} lost deliveries\nhappened: {told}",
            expected.attempt,
            expected.body
        );

        self.deliveries.push(Delivery {
            lease: job.lease,
            in_model: expected.lease,
            until: self.now() + lease,
        });
        Ok(())
    }

    async fn extend(&mut self, nth: usize, by: u32) -> Result<(), Broken> {
        let Some(at) = self.recent(nth) else {
            return Ok(());
        };

        let by = self.time(by);
        let delivery = self.deliveries[at].clone();
        let outcome = self.clients[nth % 2].extend(&delivery.lease, by).await;

        if self.has_effect(&delivery, outcome)? {
            let lease = &delivery.in_model;
            self.model.queue(&lease.queue).extend(lease, by);
            self.deliveries[at].until = self.now() + by;
        }
        Ok(())
    }

    async fn settle(&mut self, nth: usize, end: Ending) -> Result<(), Broken> {
        let Some(at) = self.recent(nth) else {
            return Ok(());
        };

        let mut verdict = end.verdict(|steps| self.time(steps));
        let delivery = self.deliveries[at].clone();
        let client = &self.clients[nth % 2];
        let outcome = client.settle(&delivery.lease, verdict.clone()).await;

        if self.has_effect(&delivery, outcome)? {
            if let Verdict::Release { delay } = verdict
                && !self.bench.can().release_without_attempt
            {
                // The attempt stays spent, as with a retry.
                verdict = crate::tools::retry(delay);
            }
            let lease = &delivery.in_model;
            self.model.queue(&lease.queue).settle(lease, verdict);
        }
        Ok(())
    }

    /// Returns whether a call with a lease had an effect, and fails if the outcome is not allowed.
    fn has_effect(&mut self, delivery: &Delivery, outcome: LeaseOutcome) -> Result<bool, Broken> {
        let lease = &delivery.in_model;
        let is_valid = self.model.queue(&lease.queue).is_valid(lease);
        let is_done = outcome == LeaseOutcome::Done;
        let is_possible = match (is_valid, is_done) {
            // After its end, a lease may be accepted until the job is reserved again.
            (true, false) => delivery.until <= self.now(),
            (false, true) => !self.bench.can().stale_settle,
            _ => true,
        };

        same!(
            is_possible,
            "expected: the outcome matches {delivery:?} at {:?}, valid: {is_valid}\nhappened: {outcome:?}",
            self.now()
        );
        Ok(is_done && is_valid)
    }

    async fn elapse(&mut self, steps: u32) -> Result<(), Broken> {
        self.compare().await?;
        if self.bench.timing.is_virtual {
            self.advance(steps).await;
        }
        Ok(())
    }

    async fn advance(&mut self, steps: u32) {
        self.steps += steps;
        self.model.advance(self.step * steps);

        let left = if self.bench.timing.is_virtual {
            self.now().saturating_sub(self.began.elapsed())
        } else {
            self.step * steps
        };
        self.bench.elapse(left).await;
    }

    pub(super) fn at(&self, queue: usize) -> Client {
        self.clients[0].on(QUEUES[queue])
    }

    /// Selects a delivery.
    fn recent(&self, nth: usize) -> Option<usize> {
        // Counts from the end within a small window, to select recent leases more often.
        let count = self.deliveries.len();
        count.checked_sub(nth % count.clamp(1, 8) + 1)
    }
}
