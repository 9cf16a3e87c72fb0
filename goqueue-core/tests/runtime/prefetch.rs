//! Workers that reserve more jobs than they have slots.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use goqueue_core::{
    Config, JobRef, JobStatus, QueueName, WorkerHandle,
    driver::{QueueShare, ReserveRequest},
    limit::Limit,
    state::Cancelled,
};
use tokio::time::sleep;

use crate::{
    rig::{Rig, Task, pass},
    wrap::Op,
};

pub(crate) fn tasks(jobs: usize, tag: &str, seconds: u64) -> impl Iterator<Item = Task> {
    (0..jobs).map(move |n| Task(format!("{tag} {n}"), seconds))
}

/// Starts a worker whose two slots are taken for a minute, and returns a job that it has
/// prefetched.
async fn with_waiting_job(rig: &Rig) -> (WorkerHandle, JobRef) {
    let jobs = tasks(16, "short", 0).chain(tasks(2, "long", 60));
    let jobs = rig.queue.enqueue_all(jobs.chain(tasks(3, "waiting", 0)));
    let jobs = jobs.tracked(Duration::from_secs(999)).await.unwrap();
    let worker = rig.start(|worker| worker.concurrency(2).prefetch(50));
    sleep(Duration::from_millis(500)).await;
    assert_eq!((worker.stats().in_flight, rig.runs("waiting")), (5, 0));
    (worker, rig.queue.job("default", jobs[19].id()))
}

/// Returns the attempts of the jobs that another worker would get.
async fn attempts_of_ready(rig: &Rig) -> Vec<u32> {
    let share = QueueShare::new(QueueName::new("default").unwrap(), 9);
    let request = ReserveRequest::new(vec![share], 9, Duration::from_secs(999));
    let jobs = rig.queue.driver().reserve(request).await.unwrap();
    jobs.iter().map(|job| job.attempt).collect()
}

#[tokio::test(start_paused = true)]
async fn short_jobs_need_few_claims() {
    let mut rig = Rig::new();
    rig.queue = rig
        .queue
        .with_config(Config::from_toml("worker.prefetch = 100").unwrap());
    rig.queue.enqueue_all(tasks(500, "job", 0)).await.unwrap();
    // The memory driver wakes a waiting claim whenever a job ends. If claims took no time, each of
    // those would count.
    rig.faults.slow(Op::Claim, Duration::from_millis(1));
    rig.start(|worker| worker.concurrency(4));
    pass(1).await;
    assert_eq!((rig.runs("job"), rig.repeated()), (500, 0));
    let claims = rig.faults.calls(Op::Claim);
    // Four claims measure the rate. Each later one replaces half of the prefetched jobs, and the
    // last three find none.
    assert!((5..=4 + 500 / 50 + 3).contains(&claims), "{claims}");
}

#[tokio::test(start_paused = true)]
async fn slow_jobs_are_left_to_other_workers() {
    let rig = Rig::new();
    rig.queue.enqueue_all(tasks(50, "job", 2)).await.unwrap();
    let worker = rig.start(|worker| worker.concurrency(2).prefetch(100));
    pass(21).await;
    let stats = worker.stats();
    assert_eq!(
        (stats.succeeded, stats.in_flight, stats.released),
        (20, 2, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn jobs_without_a_slot_are_released_with_their_attempt() {
    let rig = Rig::new();
    with_waiting_job(&rig).await;
    pass(1).await;
    assert_eq!(attempts_of_ready(&rig).await, [1; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_releases_them_at_once() {
    let rig = Rig::new();
    with_waiting_job(&rig).await.0.shutdown();
    sleep(Duration::from_millis(10)).await;
    assert_eq!(attempts_of_ready(&rig).await, [1; 3]);
}

#[tokio::test(start_paused = true)]
async fn paused_and_cancelled_ones_do_not_start() {
    let rig = Rig::new();
    let (_, job) = with_waiting_job(&rig).await;
    assert_eq!(job.cancel().await.unwrap(), Cancelled::Stopping);
    rig.queue.pause("default").await.unwrap();
    pass(90).await;
    assert_eq!(rig.runs("waiting"), 0);
    rig.queue.resume("default").await.unwrap();
    pass(5).await;
    assert_eq!(
        (rig.runs("waiting"), job.status().await.unwrap()),
        (2, JobStatus::Cancelled)
    );
}

#[tokio::test(start_paused = true)]
async fn nothing_is_prefetched_under_a_limit() {
    let rig = Rig::new();
    let limit = Limit::new(["default"]).concurrency(10);
    rig.queue.set_limit("limit", limit).await.unwrap();
    let jobs = tasks(40, "short", 0).chain(tasks(9, "long", 60));
    rig.queue.enqueue_all(jobs).await.unwrap();
    let worker = rig.start(|worker| worker.concurrency(2).prefetch(50));
    sleep(Duration::from_millis(500)).await;
    assert_eq!((rig.runs("long"), worker.stats().in_flight), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_prefetched_for_one_slot_or_if_a_crash_would_make_dead_letters_of_it() {
    for (slots, most_lost) in [(1, 1), (4, 1), (1, 2), (4, 2)] {
        let rig = Rig::new();
        let jobs = tasks(40, "short", 0).chain(tasks(99, "long", 60));
        rig.queue.enqueue_all(jobs).await.unwrap();
        let worker = rig.start(|worker| {
            let worker = worker.concurrency(slots).prefetch(50);
            worker.max_lost_workers(most_lost)
        });
        sleep(Duration::from_millis(500)).await;
        let has_prefetched = worker.stats().in_flight > slots as u64;
        let may_prefetch = slots > 1 && most_lost > 1;
        assert_eq!(has_prefetched, may_prefetch, "{slots}, {most_lost}");
    }
}
