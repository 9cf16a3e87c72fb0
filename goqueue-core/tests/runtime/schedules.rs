//! Schedules that must not stop the worker.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use goqueue_core::{Handler, Job, JobContext, JobResult, Queue, Schedule, Worker};
use goqueue_memory::MemoryDriver;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{
    rig::{Rig, Task, pass},
    wrap::Op,
};

#[derive(Debug, Serialize, Deserialize)]
struct Work;

impl Job for Work {
    const NAME: &'static str = "work";
}

impl Handler for Work {
    async fn handle(self, _cx: JobContext) -> JobResult {
        Ok(())
    }
}

/// Runs a worker for ten seconds with a schedule and one job besides it. Returns how many jobs have
/// succeeded.
async fn finished(schedule: Schedule, make: fn() -> Work) -> u64 {
    let queue = Queue::new(MemoryDriver::new());
    let besides = queue.enqueue(Work).delay(Duration::from_secs(5));
    besides.await.unwrap();
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Work>()
        .schedule("tested", schedule, move |_| make())
        .build()
        .unwrap();
    let report = worker.run_until(sleep(Duration::from_secs(10))).await;
    report.unwrap().finished
}

#[tokio::test(start_paused = true)]
async fn a_schedule_that_panics_does_not_stop_the_worker() {
    let every_second = Schedule::every(Duration::from_secs(1));
    let make = || panic!("the program has a bug");
    assert_eq!(finished(every_second, make).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_without_further_times_does_not_stop_the_worker() {
    // With seconds and a year.
    let past = Schedule::cron("0 0 9 1 7 * 2020");
    assert_eq!(finished(past, || Work).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_takeover_does_not_take_a_silent_backend_for_a_missing_job() {
    let rig = Rig::new().at_full_hour().await;
    static TRIES: AtomicUsize = AtomicUsize::new(0);
    let faults = rig.faults.clone();
    let make = move |_| {
        match TRIES.fetch_add(1, Ordering::SeqCst) {
            // The job is stored, and the schedule does not learn of it.
            0 => faults.fail(Op::StateWrite, 1),
            1 => {
                faults.slow(Op::State, Duration::MAX);
                faults.slow(Op::Ping, Duration::MAX);
            }
            _ => {}
        }
        Task("hourly".into(), 1_000)
    };
    rig.start(|worker| worker.schedule("hourly", Schedule::cron("0 * * * *"), make));
    pass(3_900).await;
    assert_eq!(rig.faults.calls(Op::Push), 1);
    assert_eq!(TRIES.load(Ordering::SeqCst), 2);
}
