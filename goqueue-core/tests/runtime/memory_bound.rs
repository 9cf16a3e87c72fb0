//! The bodies that a worker holds when large jobs follow a backlog of empty ones.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{
    JobId, Result, WorkerBuilder,
    driver::{Claim, ClaimRequest, Driver, LeaseOutcome, Settlement},
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::{
    rig::{Rig, Task, pass},
    wrap::{Around, Wrapped},
};

const SLOTS: usize = 8;
const LARGE: usize = 250_000;
/// The large jobs that fit into the two megabytes for jobs ahead.
const AHEAD: usize = 9;
const CALL: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
struct Held {
    /// The large jobs that are claimed and not settled.
    now: BTreeSet<JobId>,
    most: usize,
    largest_claim: usize,
}

/// Counts the large jobs of a worker. While it has any, a settlement takes the given time.
#[derive(Debug)]
struct Scale(Arc<dyn Driver>, Arc<Mutex<Held>>, Duration);

#[async_trait]
impl Around for Scale {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        sleep(CALL).await;
        let claims = self.0.claim(request).await?;
        let jobs = || claims.iter().flat_map(|claim| &claim.jobs);
        let mut held = self.1.lock();
        let large = jobs().filter(|job| job.body.len() > LARGE);
        held.now.extend(large.map(|job| job.lease.id));
        held.most = held.most.max(held.now.len());
        held.largest_claim = held.largest_claim.max(jobs().count());
        drop(held);
        Ok(claims)
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        let has_large = !self.1.lock().now.is_empty();
        sleep(if has_large { self.2 } else { CALL }).await;
        for one in &settlements {
            self.1.lock().now.remove(&one.lease.id);
        }
        self.0.settle(settlements).await
    }
}

/// Drains queues that each have large jobs behind empty ones, and returns the most large jobs that
/// the worker has held.
async fn most_held(
    queues: &[&str],
    large: usize,
    seconds: u64,
    settle: Duration,
    reserves_ahead: bool,
) -> usize {
    let held = Arc::<Mutex<Held>>::default();
    let backend = Scale(Arc::new(MemoryDriver::new()), Arc::clone(&held), settle);
    let rig = Rig::on(Arc::new(Wrapped(backend)));
    for queue in queues {
        let empty = (0..1_500).map(|_| Task(String::new(), 0));
        let jobs = empty.chain((0..large).map(|_| Task("x".repeat(LARGE), seconds)));
        rig.queue.enqueue_all(jobs).queue(*queue).await.unwrap();
    }
    let add = |worker: WorkerBuilder, queue: &&str| worker.queue(*queue, 1);
    let worker = rig.start(|worker| {
        let worker = worker.concurrency(SLOTS).reserve_ahead(reserves_ahead);
        queues.iter().fold(worker, add)
    });
    pass(60).await;
    let all = queues.len() * (1_500 + large);
    assert_eq!(worker.stats().succeeded, all as u64);
    let held = held.lock();
    assert_eq!(held.largest_claim > 200, reserves_ahead);
    held.most
}

#[tokio::test(start_paused = true)]
async fn large_jobs_behind_empty_ones_fill_the_slots_and_two_megabytes() {
    for queues in [&["one"][..], &["one", "two", "three", "four"]] {
        let most = most_held(queues, 100 / queues.len(), 1, CALL, true).await;
        // Each queue may pass its part by one job, and a job is still held during its settlement.
        assert!(most <= 2 * SLOTS + AHEAD + queues.len(), "{most}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_results_of_large_jobs_do_not_pile_up_before_a_slow_backend() {
    let slow = Duration::from_secs(2);
    let with = most_held(&["one"], 300, 0, slow, true).await;
    let without = most_held(&["one"], 300, 0, slow, false).await;
    assert!(with * 2 <= without * 3, "{with} against {without}");
}
