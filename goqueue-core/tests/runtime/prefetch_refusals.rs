//! Prefetched jobs that the backend does not take back.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{mem, sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{
    Error, JobId, QueueName, Result,
    driver::{Driver, LeaseOutcome, Settlement, Verdict},
    middleware::{JobRequest, Next, from_fn},
    telemetry::JobOutcome,
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    prefetch::tasks,
    prefetch_releases::Front,
    rig::{Rig, pass},
    wrap::{Around, Op, Wrapped},
};

pub(crate) fn refusal(transient: bool) -> Error {
    Error::Backend {
        driver: "memory",
        operation: "settle",
        transient,
        source: "not now".into(),
    }
}

/// A backend that takes no job back before a time, and says whether that error is transient.
#[derive(Debug)]
struct Unwilling(Arc<dyn Driver>, Instant, bool);

#[async_trait]
impl Around for Unwilling {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        if Instant::now() < self.1 && settlements.iter().any(|one| one.verdict != Verdict::Ack) {
            return Err(refusal(self.2));
        }
        self.0.settle(settlements).await
    }
}

/// Starts a worker with a lease of 30 s that has to release prefetched jobs. The backend refuses that for some seconds.
async fn unwilling_for(seconds: u64, is_transient: bool) -> Rig {
    let until = Instant::now() + Duration::from_secs(seconds);
    let backend = Unwilling(Arc::new(MemoryDriver::new()), until, is_transient);
    let rig = Rig::on(Arc::new(Wrapped(backend)));
    let jobs = tasks(9, "short", 0).chain(tasks(1, "long", 3));
    let jobs = jobs.chain(tasks(99, "waiting", 0));
    rig.queue.enqueue_all(jobs).await.unwrap();
    let lease = Duration::from_secs(30);
    rig.start(|worker| worker.concurrency(1).prefetch(50).lease(lease));
    rig
}

#[tokio::test(start_paused = true)]
async fn one_slot_keeps_the_order_while_a_release_fails_or_is_refused() {
    for is_transient in [false, true] {
        let rig = unwilling_for(25, is_transient).await;
        pass(24).await;
        let waiting = Vec::from_iter(tasks(99, "waiting", 0).map(|task| task.0));
        assert_eq!(rig.started()[10..], waiting, "transient: {is_transient}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_that_fails_for_longer_than_a_lease_stops_no_job_and_keeps_the_order() {
    for (is_transient, seconds) in [(false, 5), (true, 65)] {
        let rig = unwilling_for(600, is_transient).await;
        pass(seconds).await;
        let waiting = Vec::from_iter(tasks(99, "waiting", 0).map(|task| task.0));
        assert_eq!(rig.started()[10..], waiting, "transient: {is_transient}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_jobs_that_are_not_taken_back_run_without_a_break() {
    let until = Instant::now() + Duration::from_secs(9_999);
    let backend = Unwilling(Arc::new(MemoryDriver::new()), until, false);
    let rig = Rig::on(Arc::new(Wrapped(backend)));
    let jobs = tasks(9, "short", 0).chain(tasks(40, "slow", 2));
    rig.queue.enqueue_all(jobs).await.unwrap();
    let lease = Duration::from_secs(30);
    rig.start(|worker| worker.concurrency(1).prefetch(50).lease(lease));
    pass(80).await;
    let slow = Vec::from_iter(tasks(40, "slow", 2).map(|task| task.0));
    assert_eq!(rig.started()[9..], slow);
}

#[tokio::test(start_paused = true)]
async fn one_slot_goes_on_if_it_loses_the_leases_of_jobs_that_are_not_taken_back() {
    for is_transient in [false, true] {
        let rig = unwilling_for(9_999, is_transient).await;
        rig.faults.fail(Op::Extend, 999);
        pass(200).await;
        assert_eq!((rig.runs("waiting"), rig.repeated()), (99, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_whose_release_is_refused_for_longer_than_a_lease_keep_their_own_order() {
    for (seconds, is_transient) in [(40, false), (40, true), (55, false), (55, true)] {
        let until = Instant::now() + Duration::from_secs(seconds);
        let backend = Unwilling(Arc::new(MemoryDriver::new()), until, is_transient);
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        let jobs = tasks(9, "short", 0).chain(tasks(1, "long", 3));
        let jobs = jobs.chain(tasks(20, "waiting", 0));
        rig.queue.enqueue_all(jobs).await.unwrap();
        let lease = Duration::from_secs(30);
        rig.start(|worker| worker.concurrency(1).prefetch(50).lease(lease));
        pass(120).await;
        let waiting = Vec::from_iter(tasks(20, "waiting", 0).map(|task| task.0));
        assert_eq!(rig.started()[10..], waiting, "{seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_that_fails_for_longer_than_a_lease_makes_no_dead_letter_and_mixes_nothing() {
    for (most_lost, is_transient) in (1..4).flat_map(|most| [(most, false), (most, true)]) {
        let until = Instant::now() + Duration::from_secs(90);
        let backend = Unwilling(Arc::new(MemoryDriver::new()), until, is_transient);
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        let jobs = tasks(9, "short", 0).chain(tasks(1, "long", 3));
        let jobs = jobs.chain(tasks(99, "waiting", 0));
        rig.queue.enqueue_all(jobs).await.unwrap();
        rig.start(|worker| {
            let worker = worker.concurrency(1).prefetch(50);
            worker
                .lease(Duration::from_secs(30))
                .max_lost_workers(most_lost)
        });
        pass(if is_transient { 95 } else { 45 }).await;
        let waiting = Vec::from_iter(tasks(99, "waiting", 0).map(|task| task.0));
        assert_eq!(rig.started()[10..], waiting, "{most_lost}, {is_transient}");
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_that_were_prefetched_for_several_slots_keep_their_order_after_a_failed_release() {
    for is_transient in [false, true] {
        let until = Instant::now() + Duration::from_secs(90);
        let backend = Unwilling(Arc::new(MemoryDriver::new()), until, is_transient);
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        let jobs = tasks(18, "short", 0).chain(tasks(2, "long", 3));
        let jobs = jobs.chain(tasks(99, "waiting", 0));
        rig.queue.enqueue_all(jobs).await.unwrap();
        let worker = rig.start(|worker| {
            let worker = worker.concurrency(2).prefetch(50).max_lost_workers(2);
            worker.lease(Duration::from_secs(30))
        });
        sleep(Duration::from_millis(500)).await;
        assert!(worker.stats().in_flight > 2);
        worker.set_concurrency(1).unwrap();
        pass(if is_transient { 95 } else { 45 }).await;
        let waiting = Vec::from_iter(tasks(99, "waiting", 0).map(|task| task.0));
        assert_eq!(rig.started()[20..], waiting, "transient: {is_transient}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_jobs_of_a_paused_queue_keep_their_order_however_long_their_release_fails() {
    for (prefetch, is_transient) in [(0, false), (0, true), (50, false), (50, true)] {
        let until = Instant::now() + Duration::from_secs(100);
        let backend = Unwilling(Arc::new(MemoryDriver::new()), until, is_transient);
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        // Slow claims, so that the worker learns of the pause while it gets a job.
        rig.faults.slow(Op::Claim, Duration::from_millis(7));
        rig.queue.enqueue_all(tasks(999, "job", 0)).await.unwrap();
        let layer = from_fn(|request: JobRequest, next: Next| async move {
            sleep(Duration::from_millis(2)).await;
            next.run(request).await
        });
        let worker = rig.start(|worker| {
            let worker = worker.concurrency(1).prefetch(prefetch).layer(layer);
            worker.lease(Duration::from_secs(30))
        });
        sleep(Duration::from_millis(600)).await;
        rig.queue.pause("default").await.unwrap();
        pass(10).await;
        assert!(!worker.is_ready(), "no release has failed");
        rig.queue.resume("default").await.unwrap();
        pass(130).await;
        let all = Vec::from_iter(tasks(999, "job", 0).map(|task| task.0));
        assert_eq!(rig.started(), all, "{prefetch}, {is_transient}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_jobs_of_a_paused_queue_go_back_as_soon_as_the_backend_takes_them() {
    for is_transient in [false, true] {
        let rig = unwilling_for(100, is_transient).await;
        sleep(Duration::from_millis(500)).await;
        rig.queue.pause("default").await.unwrap();
        let (inspect, queue) = (
            rig.queue.inspect().unwrap(),
            QueueName::new("default").unwrap(),
        );
        pass(99).await;
        assert!(inspect.stats(&queue).await.unwrap().running > 0);
        pass(2).await;
        assert_eq!(inspect.stats(&queue).await.unwrap().running, 0);
    }
}

/// Lets the calls of a worker fail, this many of each kind.
fn fail_all(rig: &Rig, calls: usize) {
    for op in [Op::Ping, Op::Claim, Op::Extend, Op::Settle, Op::Maintain] {
        rig.faults.fail(op, calls);
    }
}

#[tokio::test(start_paused = true)]
async fn one_slot_keeps_the_order_through_an_outage_of_several_leases() {
    let rig = unwilling_for(0, true).await;
    sleep(Duration::from_millis(500)).await;
    fail_all(&rig, 99_999);
    pass(100).await;
    // As in a failover, where the old server answers a ping but takes no write.
    rig.faults.fail(Op::Ping, 0);
    pass(5).await;
    fail_all(&rig, 0);
    pass(30).await;
    // The job that was running has lost its lease, and may run again.
    let mut started = rig.started();
    started.retain(|tag| tag.starts_with("waiting"));
    let waiting = Vec::from_iter(tasks(99, "waiting", 0).map(|task| task.0));
    assert_eq!(started, waiting);
}

#[tokio::test(start_paused = true)]
async fn a_drain_with_one_slot_ends_in_an_outage() {
    let rig = Rig::new();
    let jobs = tasks(9, "short", 0).chain(tasks(1, "long", 3));
    let jobs = jobs.chain(tasks(99, "waiting", 0));
    rig.queue.enqueue_all(jobs).await.unwrap();
    let worker = rig.build(|worker| worker.concurrency(1).prefetch(50));
    let handle = worker.handle();
    let drain = tokio::spawn(worker.drain());
    sleep(Duration::from_millis(500)).await;
    assert!(handle.stats().in_flight > 1);
    fail_all(&rig, 99_999);
    let ended = timeout(Duration::from_secs(600), drain).await.unwrap();
    assert!(ended.unwrap().unwrap_err().is_transient());
}

/// A backend that answers every release with an error. From a time on, the releases take effect all the same.
#[derive(Debug)]
struct Mute(Arc<dyn Driver>, Instant);

#[async_trait]
impl Around for Mute {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        if settlements.iter().all(|one| one.verdict == Verdict::Ack) {
            return self.0.settle(settlements).await;
        }
        if Instant::now() >= self.1 {
            self.0.settle(settlements).await?;
        }
        Err(refusal(false))
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_failed_release_has_taken_effect_does_not_start_with_its_old_lease() {
    for (seconds, failed_extensions) in (28..34).flat_map(|seconds| [(seconds, 0), (seconds, 2)]) {
        let from = Instant::now() + Duration::from_secs(seconds);
        let rig = Rig::on(Arc::new(Wrapped(Mute(Arc::new(MemoryDriver::new()), from))));
        let jobs = tasks(9, "short", 0).chain(tasks(1, "long", 3));
        let jobs = jobs.chain(tasks(20, "waiting", 0));
        rig.queue.enqueue_all(jobs).await.unwrap();
        // A run with an old lease cannot be acknowledged.
        let late = Arc::<Mutex<usize>>::default();
        let counted = Arc::clone(&late);
        rig.start(|worker| {
            let worker = worker.concurrency(1).prefetch(50);
            let worker = worker.on_job_complete(move |run| {
                *counted.lock() += usize::from(run.outcome != JobOutcome::Succeeded);
            });
            worker.lease(Duration::from_secs(30))
        });
        pass(29).await;
        rig.faults.fail(Op::Extend, failed_extensions);
        pass(60).await;
        let waiting = Vec::from_iter(tasks(20, "waiting", 0).map(|task| task.0));
        assert_eq!(rig.started()[10..], waiting, "{seconds} s");
        assert_eq!(*late.lock(), 0, "{seconds} s");
    }
}

/// A backend that refuses to take one job back.
#[derive(Debug)]
struct Picky(Arc<dyn Driver>, Arc<Mutex<Option<JobId>>>);

#[async_trait]
impl Around for Picky {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        let refused = *self.1.lock();
        match settlements.iter().any(|one| Some(one.lease.id) == refused) {
            true => Err(refusal(false)),
            false => self.0.settle(settlements).await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_refused_at_a_shutdown_leaves_the_others_in_their_order() {
    let (front, refused) = (Arc::<Mutex<Vec<JobId>>>::default(), Arc::default());
    let backend = Wrapped(Front(Arc::new(MemoryDriver::new()), Arc::clone(&front)));
    let backend = Picky(Arc::new(backend), Arc::clone(&refused));
    let backend = Flaky(Arc::new(Wrapped(backend)), Mutex::default());
    let rig = Rig::on(Arc::new(Wrapped(backend)));
    let jobs = tasks(9, "short", 0).chain(tasks(1, "long", 3));
    let jobs = rig.queue.enqueue_all(jobs.chain(tasks(20, "waiting", 0)));
    let mut waiting = Vec::from_iter(jobs.await.unwrap()[10..].iter().map(|job| job.id()));
    *refused.lock() = Some(waiting.remove(7));
    let worker = rig.start(|worker| worker.concurrency(1).prefetch(50));
    sleep(Duration::from_millis(500)).await;
    worker.shutdown();
    pass(9).await;
    assert_eq!(*front.lock(), waiting);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_never_taken_back_runs_in_its_turn() {
    let refused = Arc::default();
    let backend = Picky(Arc::new(MemoryDriver::new()), Arc::clone(&refused));
    let rig = Rig::on(Arc::new(Wrapped(backend)));
    let jobs = tasks(9, "short", 0).chain(tasks(1, "long", 3));
    let jobs = rig.queue.enqueue_all(jobs.chain(tasks(20, "waiting", 0)));
    *refused.lock() = Some(jobs.await.unwrap()[17].id());
    let lease = Duration::from_secs(30);
    let worker = rig.start(|worker| worker.concurrency(1).prefetch(50).lease(lease));
    pass(45).await;
    let waiting = Vec::from_iter(tasks(20, "waiting", 0).map(|task| task.0));
    assert_eq!(rig.started()[10..], waiting);
    assert_eq!(worker.stats().lease_lost, 0);
}

/// A backend whose first call for each part of a refused group fails with a transient error.
#[derive(Debug)]
struct Flaky(Arc<dyn Driver>, Mutex<usize>);

#[async_trait]
impl Around for Flaky {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        let is_release = settlements.iter().any(|one| one.verdict != Verdict::Ack);
        if is_release && mem::replace(&mut *self.1.lock(), settlements.len()) > settlements.len() {
            return Err(refusal(true));
        }
        self.0.settle(settlements).await
    }
}
