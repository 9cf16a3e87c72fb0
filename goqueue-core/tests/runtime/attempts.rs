//! The errors of earlier attempts.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use goqueue_core::{
    Handler, Job, JobContext, JobError, JobRef, JobResult, Worker, state::FailedAttempt,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    rig::{Rig, pass},
    wrap::Op,
};

const HOUR: Duration = Duration::from_secs(3_600);

/// Fails this many times with this error, and waits an hour after each.
#[derive(Serialize, Deserialize)]
struct Flaky(u32, String);

impl Job for Flaky {
    const NAME: &'static str = "flaky";
}

impl Handler for Flaky {
    async fn handle(self, cx: JobContext) -> JobResult {
        if cx.attempt() <= self.0 {
            return Err(JobError::retry_in(HOUR, self.1));
        }
        Ok(())
    }
}

async fn enqueue(rig: &Rig, failures: u32, error: &str) -> JobRef {
    let job = rig
        .queue
        .enqueue(Flaky(failures, error.into()))
        .max_attempts(13);
    rig.queue.job("default", job.await.unwrap().id())
}

/// Runs the next attempt in a new worker, and returns the stored errors.
async fn attempt(rig: &Rig, job: &JobRef) -> Vec<FailedAttempt> {
    job.run_now().await.unwrap();
    let worker = Worker::builder(&rig.queue)
        .only_registered()
        .register::<Flaky>();
    worker.build().unwrap().drain().await.unwrap();
    job.details().await.unwrap().errors
}

#[tokio::test(start_paused = true)]
async fn a_job_that_succeeds_at_once_makes_no_call() {
    let mut calls = Vec::new();
    for jobs in [0, 5] {
        let rig = Rig::new();
        let worker = rig.start(|worker| worker.register::<Flaky>());
        for _ in 0..jobs {
            enqueue(&rig, 0, "").await;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(worker.stats().finished(), jobs);
        calls.push([Op::State, Op::StateWrite].map(|op| rig.faults.calls(op)));
    }
    assert_eq!(calls[0], calls[1]);
}

#[tokio::test(start_paused = true)]
async fn the_last_ten_errors_are_kept_as_long_as_the_dead_letter() {
    let rig = Rig::new();
    let long = "\u{1}".repeat(1_010) + "db://ann:password@host";
    let (job, mut errors) = (enqueue(&rig, 99, &long).await, Vec::new());
    for _ in 0..13 {
        errors = attempt(&rig, &job).await;
    }
    assert!(errors.iter().map(|one| one.attempt).eq(3..=12));
    assert!(errors[0].error.ends_with("db…"));
    assert!(serde_json::to_vec(&errors).unwrap().len() < goqueue_core::driver::MAX_RECORD - 100);
    pass(rig.queue.config().dead_letter.retention.as_secs() - 10).await;
    assert_eq!(job.details().await.unwrap().errors, errors);
    pass(20).await;
    assert_eq!(job.details().await.unwrap().errors, []);
}

#[tokio::test(start_paused = true)]
async fn errors_end_with_their_job_or_its_outcome() {
    let rig = Rig::new();
    let plain = enqueue(&rig, 1, "refused").await;
    assert_eq!(attempt(&rig, &plain).await[0].error, "refused");
    assert_eq!(attempt(&rig, &plain).await, []);

    let tracked = rig.queue.enqueue(Flaky(1, "refused".into())).tracked(HOUR);
    let tracked = rig.queue.job("default", tracked.await.unwrap().id());
    attempt(&rig, &tracked).await;
    assert_eq!(attempt(&rig, &tracked).await.len(), 1);
    pass(3_601).await;
    assert_eq!(tracked.details().await.unwrap().errors, []);
}

#[tokio::test(start_paused = true)]
async fn a_silent_store_delays_no_retry() {
    let rig = Rig::new();
    rig.faults.slow(Op::StateWrite, HOUR);
    let job = enqueue(&rig, 1, "refused").await;
    let worker = rig.start(|worker| worker.register::<Flaky>());
    pass(1).await;
    assert!(job.run_now().await.unwrap());
    pass(1).await;
    assert_eq!(worker.stats().finished(), 2);
    let began = Instant::now();
    worker.shutdown();
    worker.ended().await;
    assert!(began.elapsed() < Duration::from_secs(10));
}

#[tokio::test(start_paused = true)]
async fn a_worker_creates_a_thousand_records_an_hour() {
    let (rig, mut jobs) = (Rig::new(), Vec::new());
    for _ in 0..1_005 {
        jobs.push(enqueue(&rig, 9, "refused").await);
    }
    rig.start(|worker| worker.register::<Flaky>());
    for (seconds, expected) in [(10, 1_000), (3_600, 1_005)] {
        tokio::time::advance(Duration::from_secs(seconds)).await;
        pass(10).await;
        let mut records = 0;
        for job in &jobs {
            records += job.details().await.unwrap().errors.len().min(1);
        }
        assert_eq!(records, expected);
    }
}
