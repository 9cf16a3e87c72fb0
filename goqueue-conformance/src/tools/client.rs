//! Direct calls to a driver, with checks of their results.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use goqueue_core::{
    JobId, QueueName,
    dead_letter::DeadReason,
    driver::{
        DeadLetterInfo, Driver, Inspect, InspectCapability, Lease, LeaseOutcome, NewJob,
        PageRequest, PushOutcome, QueueShare, QueueStats, ReserveRequest, Reserved, Settlement,
        UniqueKey, Verdict,
    },
};
use tokio::time::{Instant, sleep};

use super::RESOLUTION;
use crate::{check::promise, harness::Timing};

/// A client process from the backend's point of view: a handle and the calls that a worker makes.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) queue: QueueName,
    pub(crate) timing: Timing,
    /// The duration of its leases.
    pub(crate) lease: Duration,
}

/// Parses a queue name from a case.
pub(crate) fn queue_name(name: &str) -> QueueName {
    QueueName::new(name).expect("a case uses valid queue names")
}

impl Client {
    /// Returns the same client for another queue.
    pub(crate) fn on(&self, queue: &str) -> Self {
        Self {
            queue: queue_name(queue),
            ..self.clone()
        }
    }

    /// Creates a job for this queue that is due now.
    pub(crate) fn job(&self, body: impl Into<Bytes>) -> NewJob {
        NewJob {
            id: JobId::new(),
            queue: self.queue.clone(),
            body: body.into(),
            delay: Duration::ZERO,
            ordering_key: None,
            unique: None,
        }
    }

    pub(crate) fn keyed(&self, body: impl Into<Bytes>, ordering_key: &str) -> NewJob {
        NewJob {
            ordering_key: Some(ordering_key.into()),
            ..self.job(body)
        }
    }

    pub(crate) fn unique(&self, key: &str, hold: Duration) -> NewJob {
        let unique = UniqueKey {
            key: key.into(),
            hold,
        };
        NewJob {
            unique: Some(unique),
            ..self.job(format!("unique {key}"))
        }
    }

    /// Pushes one job, as [`Queue::enqueue`](goqueue_core::Queue::enqueue) does.
    pub(crate) async fn push(&self, job: NewJob) -> PushOutcome {
        let outcome = self.driver.push_one(job).await;
        outcome.unwrap_or_else(|error| panic!("push failed: {error}"))
    }

    /// Pushes jobs in one call.
    pub(crate) async fn push_all(&self, jobs: Vec<NewJob>) -> Vec<PushOutcome> {
        let count = jobs.len();
        let outcomes = self.driver.push(jobs).await;
        let outcomes = outcomes.unwrap_or_else(|error| panic!("push failed: {error}"));

        promise!(
            outcomes.len() == count,
            "push returns one outcome for each of {count} jobs";
            "{} outcomes: {outcomes:?}",
            outcomes.len()
        );
        outcomes
    }

    /// Pushes a job and checks that it is stored.
    pub(crate) async fn store(&self, job: NewJob) -> JobId {
        let id = job.id;
        let outcome = self.push(job).await;
        promise!(
            matches!(outcome, PushOutcome::Stored),
            "push returns `Stored` for a job without a duplicate";
            "{outcome:?}"
        );
        id
    }

    /// Stores a job that has only a body.
    pub(crate) async fn put(&self, body: &str) -> JobId {
        self.store(self.job(body.to_owned())).await
    }

    /// Calls `maintain` until it has nothing left to promote or recover.
    pub(crate) async fn upkeep(&self) {
        for _ in 0..10_000 {
            let done = self
                .driver
                .maintain(std::slice::from_ref(&self.queue))
                .await;
            let done = done.unwrap_or_else(|error| panic!("maintain failed: {error}"));

            let is_quiet = done.promoted == 0 && done.recovered == 0;
            if is_quiet && !done.next.is_zero() {
                return;
            }
        }

        panic!(
            "expected: maintain has nothing left to do after some calls\nhappened: it asked for another call \
        10,000 times"
        );
    }

    /// Reserves jobs of this queue without waiting.
    pub(crate) async fn reserve(&self, max: usize) -> Vec<Reserved> {
        self.reserve_for(max, Duration::ZERO).await
    }

    /// Reserves jobs of this queue, and waits for the first one.
    pub(crate) async fn reserve_for(&self, max: usize, wait: Duration) -> Vec<Reserved> {
        let request = self.request(max, wait);
        let jobs = self.driver.reserve(request).await;
        let jobs = jobs.unwrap_or_else(|error| panic!("reserve failed: {error}"));

        promise!(
            jobs.len() <= max,
            "reserve returns at most {max} jobs";
            "{} jobs",
            jobs.len()
        );
        jobs
    }

    pub(crate) fn request(&self, max: usize, wait: Duration) -> ReserveRequest {
        let queues = vec![QueueShare::new(self.queue.clone(), max)];
        ReserveRequest {
            wait,
            ..ReserveRequest::new(queues, max, self.lease)
        }
    }

    /// Reserves exactly `count` jobs, and retries until they are visible.
    pub(crate) async fn take(&self, count: usize) -> Vec<Reserved> {
        let start = Instant::now();
        let mut jobs = Vec::new();

        loop {
            self.upkeep().await;
            jobs.extend(self.reserve(count - jobs.len()).await);
            if jobs.len() == count {
                return jobs;
            }

            promise!(
                start.elapsed() <= self.timing.late(),
                "{count} jobs of queue `{}` can be reserved within {:?}",
                self.queue,
                self.timing.late();
                "only {} were reserved: {}",
                jobs.len(),
                listed(&jobs)
            );
            sleep(self.timing.tolerance / 20).await;
        }
    }

    pub(crate) async fn take_one(&self) -> Reserved {
        self.take(1).await.remove(0)
    }

    /// Reserves one job under a lease that expires after [`Timing::lease`].
    pub(crate) async fn take_briefly(&self) -> Reserved {
        let lease = self.timing.lease;
        Self {
            lease,
            ..self.clone()
        }
        .take_one()
        .await
    }

    /// Lets the leases of these jobs expire now.
    pub(crate) async fn expire(&self, jobs: &[Reserved]) {
        let shortest = self.driver.capabilities().delay.granularity.max(RESOLUTION);
        for job in jobs {
            self.extend(&job.lease, shortest).await;
        }
        sleep(shortest * 2).await;
    }

    /// Checks that no job of this queue can be reserved now.
    pub(crate) async fn finds_nothing(&self, why: &str) {
        self.upkeep().await;
        let jobs = self.reserve(10).await;
        promise!(
            jobs.is_empty(),
            "reserve returns no jobs, because {why}";
            "it returned {}",
            listed(&jobs)
        );
    }

    /// Settles one lease.
    pub(crate) async fn settle(&self, lease: &Lease, verdict: Verdict) -> LeaseOutcome {
        let settlement = Settlement {
            lease: lease.clone(),
            verdict,
        };
        let outcomes = self.driver.settle(vec![settlement]).await;
        one(&outcomes.unwrap_or_else(|error| panic!("settle failed: {error}")))
    }

    /// Settles one lease and checks that it was valid.
    pub(crate) async fn end(&self, lease: &Lease, verdict: Verdict) {
        let told = format!("{verdict:?}");
        let outcome = self.settle(lease, verdict).await;
        promise!(
            outcome == LeaseOutcome::Done,
            "{told} of job {} with a valid lease returns Done",
            lease.id;
            "{outcome:?}"
        );
    }

    pub(crate) async fn ack(&self, lease: &Lease) {
        self.end(lease, Verdict::Ack).await;
    }

    pub(crate) async fn retry(&self, lease: &Lease, delay: Duration) {
        self.end(lease, retry(delay)).await;
    }

    pub(crate) async fn release(&self, lease: &Lease, delay: Duration) {
        self.end(lease, Verdict::Release { delay }).await;
    }

    pub(crate) async fn dead_letter(&self, lease: &Lease) {
        self.end(lease, dead()).await;
    }

    pub(crate) async fn extend(&self, lease: &Lease, by: Duration) -> LeaseOutcome {
        let outcomes = self.driver.extend(vec![lease.clone()], by).await;
        one(&outcomes.unwrap_or_else(|error| panic!("extend failed: {error}")))
    }

    pub(crate) fn inspect(&self) -> Option<&dyn Inspect> {
        self.driver.inspect()
    }

    /// Waits until the stats of this queue match. Does nothing on a backend without stats.
    pub(crate) async fn counts(&self, what: &str, hold: impl Fn(&QueueStats) -> bool) {
        let Some(inspect) = self.inspect() else {
            return;
        };

        let start = Instant::now();
        loop {
            self.upkeep().await;
            let stats = inspect.stats(&self.queue).await;
            let stats = stats.unwrap_or_else(|error| panic!("stats failed: {error}"));
            if hold(&stats) {
                return;
            }

            promise!(
                start.elapsed() <= self.timing.late(),
                "the stats of queue `{}` show {what}",
                self.queue;
                "{stats:?}"
            );
            sleep(self.timing.tolerance / 20).await;
        }
    }

    /// Waits until the queue has these numbers of ready, scheduled, running and dead jobs, as far
    /// as the backend can tell them apart.
    pub(crate) async fn holds(&self, what: &str, jobs: [u64; 4]) {
        let can = self.driver.capabilities().inspect;
        self.counts(what, |stats| is_counted_as(can, stats, jobs))
            .await;
    }

    /// Waits until the queue has `dead` dead letters and no other jobs.
    pub(crate) async fn is_over(&self, dead: u64) {
        self.counts(&format!("{dead} dead letters and no other jobs"), |stats| {
            stats.ready + stats.scheduled + stats.running == 0 && stats.dead == dead
        })
        .await;
    }

    /// Returns all dead letters of this queue, or `None` on a backend that does not list them.
    pub(crate) async fn dead_letters(&self) -> Option<Vec<DeadLetterInfo>> {
        let page = self
            .inspect()?
            .dead_letters(&self.queue, PageRequest::first(100))
            .await;
        Some(
            page.unwrap_or_else(|error| panic!("listing dead letters failed: {error}"))
                .items,
        )
    }

    /// Waits until the queue has exactly `count` dead letters, and returns them.
    pub(crate) async fn expect_dead_letters(&self, count: usize) -> Option<Vec<DeadLetterInfo>> {
        let start = Instant::now();
        loop {
            let letters = self.dead_letters().await?;
            if letters.len() == count {
                return Some(letters);
            }

            promise!(
                start.elapsed() <= self.timing.late(),
                "queue `{}` has {count} dead letters",
                self.queue;
                "{letters:?}"
            );
            sleep(self.timing.tolerance / 20).await;
        }
    }
}

/// Returns whether the stats match these numbers of ready, scheduled, running and dead jobs.
/// Backends that cannot list their jobs may count a scheduled job as ready or running.
pub(crate) fn is_counted_as(can: InspectCapability, told: &QueueStats, jobs: [u64; 4]) -> bool {
    let [ready, scheduled, running, dead] = jobs;
    if can == InspectCapability::Full {
        return [told.ready, told.scheduled, told.running, told.dead] == jobs;
    }

    told.ready + told.scheduled + told.running == ready + scheduled + running
        && told.ready >= ready
        && told.running >= running
        && told.dead == dead
}

/// Returns the verdict for a failure that is retried after `delay`.
pub(crate) fn retry(delay: Duration) -> Verdict {
    Verdict::Retry {
        delay,
        error: "it failed".into(),
    }
}

/// Returns the verdict for a permanent failure.
pub(crate) fn dead() -> Verdict {
    Verdict::Dead {
        reason: DeadReason::Permanent,
        error: "it will never work".into(),
    }
}

/// Formats reserved jobs for failure messages.
pub(crate) fn listed(jobs: &[Reserved]) -> String {
    let mut told: Vec<_> = jobs
        .iter()
        .take(10)
        .map(|job| {
            let body = String::from_utf8_lossy(&job.body)
                .chars()
                .take(40)
                .collect::<String>();
            format!("{} (attempt {}, {body:?})", job.lease.id, job.attempt)
        })
        .collect();

    if jobs.len() > told.len() {
        told.push(format!("and {} more", jobs.len() - told.len()));
    }

    if told.is_empty() {
        "no jobs".into()
    } else {
        told.join(", ")
    }
}

fn one(outcomes: &[LeaseOutcome]) -> LeaseOutcome {
    match outcomes {
        [outcome] => *outcome,
        _ => panic!("expected: one outcome for one lease\nhappened: {outcomes:?}"),
    }
}
