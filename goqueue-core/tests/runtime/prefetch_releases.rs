//! The order of prefetched jobs that go back to their queue, also when calls fail or hang.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{
    JobId, QueueName, Result, WorkerHandle,
    driver::{Driver, LeaseOutcome, Settlement, Verdict},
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

/// A backend whose released jobs go to the front, as on Redis. Its calls take the longer, the more jobs they have.
#[derive(Debug)]
pub(crate) struct Front(
    pub(crate) Arc<dyn Driver>,
    pub(crate) Arc<Mutex<Vec<JobId>>>,
);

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
async fn released_jobs_keep_their_order() {
    let reasons = ["no slot", "pause", "shutdown", "no grace"];
    for (reason, failures) in reasons
        .into_iter()
        .flat_map(|one| [(one, 0), (one, 2), (one, 6)])
    {
        let front = Arc::<Mutex<Vec<JobId>>>::default();
        let backend = Front(Arc::new(MemoryDriver::new()), Arc::clone(&front));
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        let jobs = tasks(9, "short", 0).chain(tasks(1, "long", 1));
        let jobs = jobs.chain(tasks(600, "waiting", 0));
        let long_job = if reason == "no slot" { 5_000 } else { 700 };
        let layer = from_fn(move |request: JobRequest, next: Next| async move {
            let cx = request.context();
            match cx.payload().get().contains("long") {
                true => tokio::select! {
                    () = sleep(Duration::from_millis(long_job)) => Ok(()),
                    () = cx.cancelled() => Err("interrupted".into()),
                },
                false => next.run(request).await,
            }
        });
        let is_interrupted = reason == "no grace";
        let grace = Duration::from_secs(if is_interrupted { 0 } else { 30 });
        let worker = rig.start(|worker| {
            let worker = worker.concurrency(1).prefetch(700);
            worker.shutdown_grace(grace).layer(layer)
        });
        // The worker looks for pauses at each full second.
        sleep(Duration::from_millis(600)).await;
        let jobs = rig.queue.enqueue_all(jobs).await.unwrap();
        sleep(Duration::from_millis(100)).await;
        rig.faults.fail(Op::Settle, failures);
        match reason {
            "pause" => rig.queue.pause("default").await.unwrap(),
            "shutdown" | "no grace" => worker.shutdown(),
            _ => {}
        }
        pass(4).await;
        let front = front.lock();
        let waiting = jobs[10 - usize::from(is_interrupted)..]
            .iter()
            .map(|job| job.id());
        assert!(
            front.iter().copied().eq(waiting),
            "{reason}, {failures} failed calls: {}",
            front.len()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn one_slot_gives_its_jobs_back_in_order_however_slow_its_claims_are() {
    let mut most_released = 0;
    for stop_after in (0..40).map(|n| Duration::from_millis(1_000 + n * 7)) {
        let front = Arc::<Mutex<Vec<JobId>>>::default();
        let backend = Front(Arc::new(MemoryDriver::new()), Arc::clone(&front));
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        let jobs = rig.queue.enqueue_all(tasks(99, "job", 0)).await.unwrap();
        let layer = from_fn(move |request: JobRequest, next: Next| async move {
            tokio::select! {
                () = sleep(Duration::from_millis(40)) => next.run(request).await,
                () = request.context().cancelled() => Err("interrupted".into()),
            }
        });
        let worker = rig.start(|worker| {
            let worker = worker.concurrency(1).prefetch(50).layer(layer);
            worker.shutdown_grace(Duration::ZERO)
        });
        sleep(stop_after - Duration::from_millis(30)).await;
        rig.faults.slow(Op::Claim, Duration::from_secs(3));
        sleep(Duration::from_millis(30)).await;
        worker.shutdown();
        pass(9).await;
        let (front, left) = (front.lock(), &jobs[rig.runs("job")..]);
        let left = left.iter().map(|job| job.id()).take(front.len());
        assert!(front.iter().copied().eq(left), "{stop_after:?}");
        most_released = most_released.max(front.len());
    }
    assert!(most_released > 1, "no job was prefetched");
}

#[tokio::test(start_paused = true)]
async fn jobs_that_were_prefetched_for_several_slots_are_released_in_order_by_one() {
    let mut most_released = 0;
    for (lower_after, stop_after) in (0..60).map(|n| (n % 6 * 4, 12 + n / 6 * 4)) {
        let front = Arc::<Mutex<Vec<JobId>>>::default();
        let backend = Front(Arc::new(MemoryDriver::new()), Arc::clone(&front));
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        let jobs = rig.queue.enqueue_all(tasks(999, "job", 0)).await.unwrap();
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
        rig.faults.slow(Op::Claim, Duration::from_secs(1));
        sleep(Duration::from_millis(lower_after)).await;
        worker.set_concurrency(1).unwrap();
        sleep(Duration::from_millis(stop_after)).await;
        rig.faults.fail(Op::Settle, 2);
        worker.shutdown();
        pass(9).await;
        let (front, left) = (front.lock(), &jobs[rig.runs("job")..]);
        let left = left.iter().map(|job| job.id()).take(front.len());
        assert!(
            front.iter().copied().eq(left),
            "{lower_after}, {stop_after}"
        );
        most_released = most_released.max(front.len());
    }
    assert!(most_released > 1, "no job was prefetched");
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_hangs_in_a_shutdown_keeps_no_other_job_from_being_released() {
    let mut most_released = 0;
    for (slots, hangs_for) in (0..30).map(|n| (1 + n % 2, n as u64 / 2 * 8)) {
        let front = Arc::<Mutex<Vec<JobId>>>::default();
        let backend = Front(Arc::new(MemoryDriver::new()), Arc::clone(&front));
        let rig = Rig::on(Arc::new(Wrapped(backend)));
        let jobs = rig.queue.enqueue_all(tasks(999, "job", 0)).await.unwrap();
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
        let left = jobs[rig.runs("job")..].iter().map(|job| job.id());
        assert!(slots > 1 || front.iter().copied().eq(left.take(front.len())));
    }
    assert!(most_released > 2, "no job was prefetched");
}

/// Starts a worker with two slots on a backlog of short jobs. After a second its calls of these kinds hang. Jobs
/// that start `short_for` later take a minute.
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

/// Starts a worker with one slot, whose jobs take 5 ms, and pauses its first queue. Returns when a job of that queue has the slot
/// and waits for the release of the prefetched ones.
async fn paused_with_prefetched_jobs(rig: &Rig, queues: &[&str]) -> WorkerHandle {
    let layer = from_fn(|request: JobRequest, next: Next| async move {
        sleep(Duration::from_millis(5)).await;
        next.run(request).await
    });
    for queue in queues {
        let jobs = rig.queue.enqueue_all(tasks(999, queue, 0));
        jobs.queue(*queue).await.unwrap();
    }
    let worker = rig.start(|worker| {
        let worker = (queues.iter()).fold(worker, |worker, queue| worker.queue(*queue, 1));
        worker.concurrency(1).prefetch(50).layer(layer)
    });
    sleep(Duration::from_millis(600)).await;
    rig.queue.pause(queues[0]).await.unwrap();
    // The worker looks for pauses at each full second.
    sleep(Duration::from_millis(600)).await;
    let before = rig.runs("");
    sleep(Duration::from_millis(100)).await;
    assert_eq!(rig.runs(""), before);
    worker
}

#[tokio::test(start_paused = true)]
async fn one_slot_keeps_the_order_if_its_queue_is_resumed_during_a_slow_release() {
    let rig = Rig::new();
    paused_with_prefetched_jobs(&rig, &["paused"]).await;
    rig.faults.slow(Op::Settle, Duration::from_secs(3));
    rig.queue.resume("paused").await.unwrap();
    pass(120).await;
    let all = Vec::from_iter(tasks(999, "paused", 0).map(|task| task.0));
    assert_eq!(rig.started(), all);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_given_back_does_not_wait_for_the_backlog_after_the_concurrency_rises() {
    let rig = Rig::new();
    let worker = paused_with_prefetched_jobs(&rig, &["paused", "busy"]).await;
    worker.set_concurrency(4).unwrap();
    sleep(Duration::from_millis(400)).await;
    let (inspect, paused) = (
        rig.queue.inspect().unwrap(),
        QueueName::new("paused").unwrap(),
    );
    assert_eq!(inspect.stats(&paused).await.unwrap().running, 0);
    assert!(rig.runs("busy") < 999, "the backlog has ended");
}
