//! Prefetched jobs that the backend does not take back.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{mem, sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_conformance::wrap::{Around, Wrapped};
use goqueue_core::{
    Error, JobId, Result,
    driver::{Driver, LeaseOutcome, Settlement, Verdict},
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{
    prefetch::tasks,
    prefetch_releases::Front,
    rig::{Rig, pass},
};

fn refusal(transient: bool) -> Error {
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
        assert_eq!(rig.runs("waiting"), 0, "transient: {is_transient}");
        pass(3).await;
        let waiting = Vec::from_iter(tasks(99, "waiting", 0).map(|task| task.0));
        assert_eq!(rig.started()[10..], waiting, "transient: {is_transient}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_that_is_refused_for_longer_than_a_lease_stops_no_other_job_and_loses_none() {
    for is_transient in [false, true] {
        let rig = unwilling_for(600, is_transient).await;
        pass(40).await;
        assert!((1..99).contains(&rig.runs("waiting")));
        pass(80).await;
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
    for (most_lost, is_transient) in [(1, false), (1, true), (2, false), (2, true), (3, false)] {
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
        pass(45).await;
        // With the default, later jobs pass those that wait for the end of their leases.
        let passed = rig.runs("waiting");
        assert_eq!(passed < 99, most_lost == 3);
        pass(135).await;
        let mut waiting = Vec::from_iter(tasks(99, "waiting", 0).map(|task| task.0));
        waiting.rotate_right(passed);
        assert_eq!(rig.started()[10..], waiting, "{most_lost}, {is_transient}");
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_that_were_prefetched_for_several_slots_do_not_die_of_a_failed_release() {
    for is_transient in [false, true] {
        let until = Instant::now() + Duration::from_secs(90);
        let backend = Unwilling(Arc::new(MemoryDriver::new()), until, is_transient);
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        let jobs = tasks(18, "short", 0).chain(tasks(2, "long", 3));
        let jobs = jobs.chain(tasks(99, "waiting", 0));
        rig.queue.enqueue_all(jobs).await.unwrap();
        let worker = rig.start(|worker| {
            let worker = worker.concurrency(2).prefetch(50).max_lost_workers(1);
            worker.lease(Duration::from_secs(30))
        });
        sleep(Duration::from_millis(500)).await;
        assert!(worker.stats().in_flight > 2);
        worker.set_concurrency(1).unwrap();
        pass(180).await;
        assert_eq!((rig.runs("waiting"), rig.repeated()), (99, 0));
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
async fn a_transient_error_after_a_long_refusal_costs_no_other_job_its_lease() {
    let refused = Arc::default();
    let backend = Picky(Arc::new(MemoryDriver::new()), Arc::clone(&refused));
    let rig = Rig::on(Arc::new(Wrapped(Flaky(
        Arc::new(Wrapped(backend)),
        Mutex::default(),
    ))));
    let jobs = tasks(9, "short", 0).chain(tasks(1, "long", 3));
    let jobs = rig.queue.enqueue_all(jobs.chain(tasks(20, "waiting", 0)));
    *refused.lock() = Some(jobs.await.unwrap()[17].id());
    let lease = Duration::from_secs(30);
    let worker = rig.start(|worker| worker.concurrency(1).prefetch(50).lease(lease));
    pass(45).await;
    let mut waiting = Vec::from_iter(tasks(20, "waiting", 0).map(|task| task.0));
    waiting.remove(7);
    assert_eq!(rig.started()[10..], waiting);
    assert_eq!(worker.stats().lease_lost, 1);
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
