//! Jobs that go back to their queue before they have started: their order, and calls that hang.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{
    JobId, Result, WorkerHandle,
    driver::{Driver, LeaseOutcome, Settlement, Verdict},
    limit::Limit,
    middleware::{JobRequest, Next, from_fn},
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{
    prefetch::tasks,
    rig::{Rig, pass},
    wrap::{Around, Op, Wrapped},
};

/// A backend whose released jobs go to the front, as on Redis. Its calls take the longer, the more
/// jobs they have.
#[derive(Debug)]
struct Front(Arc<dyn Driver>, Arc<Mutex<Vec<JobId>>>);

#[async_trait]
impl Around for Front {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        sleep(Duration::from_micros(50) * settlements.len() as u32).await;
        let released = settlements.iter().filter(|one| one.verdict != Verdict::Ack);
        self.1.lock().splice(..0, released.map(|one| one.lease.id));
        self.0.settle(settlements).await
    }
}

#[tokio::test(start_paused = true)]
async fn prefetched_jobs_go_back_in_their_order() {
    for is_stopped in [false, true] {
        let front = Arc::<Mutex<Vec<JobId>>>::default();
        let backend = Front(Arc::new(MemoryDriver::new()), Arc::clone(&front));
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        let jobs = tasks(18, "short", 0).chain(tasks(2, "long", 9));
        let jobs = jobs.chain(tasks(600, "waiting", 0));
        let jobs = rig.queue.enqueue_all(jobs).await.unwrap();
        let worker = rig.start(|worker| worker.concurrency(2).prefetch(700));
        sleep(Duration::from_millis(100)).await;
        if is_stopped {
            worker.shutdown();
        }
        pass(4).await;
        let (front, waiting) = (front.lock(), jobs[20..].iter().map(|job| job.id()));
        assert!(front.iter().copied().eq(waiting), "{}", front.len());
    }
}

/// Each call takes time, so the worker learns of the event at any point of a claim or a run.
#[tokio::test(start_paused = true)]
async fn one_slot_keeps_the_order_through_stops_pauses_and_limits() {
    let mut released = [0; 3];
    for (event, millis) in (0..3).flat_map(|event| (0..12).map(move |millis| (event, millis))) {
        let rig = Rig::new();
        rig.queue.enqueue_all(tasks(180, "job", 0)).await.unwrap();
        rig.faults.slow(Op::Claim, Duration::from_millis(7));
        rig.faults.slow(Op::Settle, Duration::from_millis(20));
        let start = || {
            let layer = from_fn(move |request: JobRequest, next: Next| async move {
                sleep(Duration::from_millis(millis % 4)).await;
                next.run(request).await
            });
            rig.start(|worker| worker.concurrency(1).prefetch(50).layer(layer))
        };
        let worker = start();
        sleep(Duration::from_millis(600 + millis)).await;
        match event {
            0 => {
                worker.shutdown();
                worker.ended().await;
                start();
            }
            1 => {
                rig.queue.pause("default").await.unwrap();
                pass(2).await;
                rig.queue.resume("default").await.unwrap();
            }
            _ => {
                let limit = Limit::new(["default"]).rate("50/1s".parse().unwrap());
                rig.queue.set_limit("limit", limit).await.unwrap();
            }
        }
        pass(30).await;
        let all = Vec::from_iter(tasks(180, "job", 0).map(|task| task.0));
        assert_eq!(rig.started(), all, "event {event} after {millis} ms");
        released[event] += worker.stats().released;
    }
    assert!(released[0] > 0 && released[1] > 0, "{released:?}");
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_hangs_in_a_shutdown_keeps_no_other_job_from_being_released() {
    let mut most_released = 0;
    for (slots, hangs_for) in (0..30).map(|n| (1 + n % 2, n as u64 / 2 * 8)) {
        let front = Arc::<Mutex<Vec<JobId>>>::default();
        let backend = Front(Arc::new(MemoryDriver::new()), Arc::clone(&front));
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        rig.queue.enqueue_all(tasks(999, "job", 0)).await.unwrap();
        let layer = from_fn(move |request: JobRequest, next: Next| async move {
            tokio::select! {
                () = sleep(Duration::from_millis(10)) => next.run(request).await,
                () = request.context().cancelled() => Err("interrupted".into()),
            }
        });
        let worker = rig.start(|worker| {
            let worker = worker.concurrency(2).prefetch(50).layer(layer);
            worker.shutdown_grace(Duration::ZERO)
        });
        pass(1).await;
        rig.faults.slow(Op::Claim, Duration::MAX);
        sleep(Duration::from_millis(hangs_for)).await;
        worker.set_concurrency(slots).unwrap();
        sleep(Duration::from_millis(15)).await;
        worker.shutdown();
        pass(9).await;
        let front = front.lock();
        most_released = most_released.max(front.len());
        assert_eq!(worker.stats().in_flight, 0, "{slots}, {hangs_for}");
    }
    assert!(most_released > 2, "no job was prefetched");
}

/// Starts a worker with two slots on a backlog of short jobs. After a second its calls of these
/// kinds hang. Jobs that start `short_for` later take a minute.
async fn hanging(ops: &[Op], short_for: Duration) -> (Rig, WorkerHandle) {
    let rig = Rig::new();
    rig.queue.enqueue_all(tasks(999, "job", 0)).await.unwrap();
    let long_from = Instant::now() + Duration::from_secs(1) + short_for;
    let layer = from_fn(move |request: JobRequest, next: Next| async move {
        let millis = if Instant::now() < long_from {
            10
        } else {
            60_000
        };
        sleep(Duration::from_millis(millis)).await;
        next.run(request).await
    });
    let worker = rig.start(|worker| worker.concurrency(2).prefetch(50).layer(layer));
    pass(1).await;
    for op in ops {
        rig.faults.slow(*op, Duration::MAX);
    }
    (rig, worker)
}

#[tokio::test(start_paused = true)]
async fn jobs_without_a_slot_are_released_while_a_claim_hangs() {
    let mut has_met_claim = false;
    for millis in (0..100).step_by(10) {
        let (_rig, worker) = hanging(&[Op::Claim], Duration::from_millis(millis)).await;
        // Without a claim in progress, they are released within a second.
        sleep(Duration::from_millis(1_100)).await;
        has_met_claim |= worker.stats().in_flight > 2;
        pass(1).await;
        assert!(worker.stats().in_flight <= 2, "{millis}");
    }
    assert!(has_met_claim);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_hangs_does_not_use_up_the_grace_period() {
    for millis in (0..100).step_by(10) {
        let (_rig, worker) = hanging(&[Op::Claim, Op::Settle], Duration::from_secs(9)).await;
        sleep(Duration::from_millis(millis)).await;
        let stopped = Instant::now();
        worker.shutdown();
        worker.ended().await;
        assert!(stopped.elapsed() < Duration::from_secs(20), "{millis}");
    }
}
