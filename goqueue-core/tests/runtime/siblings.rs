//! Workers with different handlers on one queue.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{Config, Job, JobResult, Queue, Worker, WorkerBuilder, WorkerHandle};
use goqueue_memory::{MemoryDriver, testing::TestQueue};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::rig::pass;

/// A job that takes this many milliseconds.
#[derive(Serialize, Deserialize)]
struct Kind<const N: usize>(u64);

impl<const N: usize> Job for Kind<N> {
    const NAME: &'static str = ["a", "b", "c", "d"][N];
}

type Starts = Arc<Mutex<Vec<Instant>>>;

fn start<const N: usize>(worker: WorkerBuilder) -> (WorkerHandle, Starts) {
    let starts = Starts::default();
    let noted = Arc::clone(&starts);
    let worker = worker
        .only_registered()
        .handle(move |job: Kind<N>, _| async move {
            noted.lock().push(Instant::now());
            sleep(Duration::from_millis(job.0)).await;
            JobResult::Ok(())
        });
    let worker = worker.build().unwrap();
    let handle = worker.handle();
    tokio::spawn(worker.run());
    (handle, starts)
}

#[tokio::test(start_paused = true)]
async fn each_worker_of_a_program_starts_its_jobs_as_soon_as_it_has_a_slot() {
    for takes in [0, 50, 3_000] {
        let queue = Queue::new(MemoryDriver::new());
        let with = |slots| Worker::builder(&queue).concurrency(slots);
        let workers = [
            start::<0>(with(1)),
            start::<1>(with(2)),
            start::<2>(with(5)),
            start::<3>(with(10)),
        ];
        let began = Instant::now();
        for _ in 0..10 {
            queue.enqueue(Kind::<0>(takes)).await.unwrap();
            queue.enqueue(Kind::<1>(takes)).await.unwrap();
            queue.enqueue(Kind::<2>(takes)).await.unwrap();
            queue.enqueue(Kind::<3>(takes)).await.unwrap();
        }
        pass(35).await;
        for (worker, starts) in workers {
            let soonest = Duration::from_millis(takes * (10 / worker.concurrency() as u64 - 1));
            let last = *starts.lock().last().unwrap() - began;
            assert_eq!((starts.lock().len(), worker.stats().finished()), (10, 10));
            assert!(
                soonest <= last && last <= soonest * 21 / 20 + Duration::from_millis(20),
                "{takes}: {last:?}, not {soonest:?}"
            );
            worker.abort();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_was_passed_on_keeps_its_lease_and_outlives_the_first_worker() {
    for leases in [[1, 600], [600, 1]] {
        let queue = Queue::new(MemoryDriver::new());
        let [first, second] =
            leases.map(|seconds| Worker::builder(&queue).lease(Duration::from_secs(seconds)));
        queue
            .enqueue_all((0..40).map(|_| Kind::<1>(30_000)))
            .await
            .unwrap();
        let (wrong, _) = start::<0>(first);
        let (right, starts) = start::<1>(second.concurrency(20));
        pass(35).await;
        wrong.shutdown();
        assert_eq!(wrong.ended().await.abandoned, 0);
        pass(30).await;
        assert_eq!((starts.lock().len(), right.stats().finished()), (40, 40));
    }
}

#[tokio::test(start_paused = true)]
async fn between_programs_the_delay_stays_short_while_a_worker_has_the_handler() {
    // Its clock follows the paused one, and so does the age of a job.
    let driver = TestQueue::new().driver().clone();
    let queue = Queue::new(driver.clone());
    let (right, starts) = start::<1>(Worker::builder(&Queue::new(driver)).concurrency(1));
    queue.enqueue(Kind::<1>(130_000)).await.unwrap();
    pass(6).await;
    let (wrong, _) =
        start::<0>(Worker::builder(&queue).unknown_job_timeout(Duration::from_secs(100)));
    queue.enqueue(Kind::<1>(0)).await.unwrap();
    pass(130).await;
    assert_eq!(starts.lock().len(), 2);

    right.shutdown();
    queue.enqueue(Kind::<1>(0)).await.unwrap();
    pass(110).await;
    assert_eq!(wrong.stats().dead, 1);
}

#[tokio::test(start_paused = true)]
async fn a_dormant_sibling_runs_no_cancelled_job() {
    let test = TestQueue::new();
    let queue = test
        .queue()
        .with_config(Config::from_toml("worker.idle_poll = '10m'").unwrap());
    let (_, starts) = start::<1>(Worker::builder(&queue).concurrency(2));
    start::<0>(Worker::builder(&queue));
    start::<2>(Worker::builder(&queue));
    for _ in 0..5 {
        pass(30).await;
        queue
            .enqueue_all((0..20).map(|_| Kind::<1>(0)))
            .delay(Duration::from_secs(5))
            .await
            .unwrap();
        queue.cancel_named("default", "b").await.unwrap();
    }
    pass(30).await;
    assert_eq!(
        (starts.lock().len(), test.enqueued::<Kind<1>>().len()),
        (0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn the_backlog_of_a_busy_sibling_is_not_claimed_all_the_time_and_lets_a_drain_end() {
    let queue = TestQueue::new().queue().clone();
    start::<1>(Worker::builder(&queue).concurrency(1));
    let (idle, _) = start::<0>(Worker::builder(&queue));
    queue
        .enqueue_all((0..500).map(|_| Kind::<1>(3_600_000)))
        .await
        .unwrap();
    pass(30).await;
    let before = idle.stats().released;
    pass(20).await;
    assert!(
        idle.stats().released - before <= 20 * 60,
        "{before} {:?}",
        idle.stats()
    );
    idle.shutdown();
    pass(20).await;
    let drain = Worker::builder(&queue)
        .only_registered()
        .handle(|_: Kind<0>, _| async { JobResult::Ok(()) });
    tokio::time::timeout(Duration::from_secs(1), drain.build().unwrap().drain())
        .await
        .unwrap()
        .unwrap();
}
