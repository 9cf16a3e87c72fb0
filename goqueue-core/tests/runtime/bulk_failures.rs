//! Bulk handlers with steps, outages and lost workers, on a paused clock.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    BulkHandler, Handler, Job, JobContext, JobResult, Jobs, QueueName, RetryPolicy, WorkerHandle,
    bulk,
    driver::{QueueShare, ReserveRequest},
    limit::Limit,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::rig::{Rig, pass};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Line {
    is_bad: bool,
}

/// The numbers of calls and of steps that have run.
type Counts = Arc<Mutex<[usize; 2]>>;

impl Job for Line {
    const NAME: &'static str = "line";
}

impl Handler for Line {
    async fn handle(self, cx: JobContext) -> JobResult {
        bulk::handle::<Self>(cx, 500, 2 * SECOND).await
    }
}

impl BulkHandler for Line {
    async fn handle_all(jobs: Jobs<Self>) -> JobResult {
        let counts = jobs.state::<Counts>()?;
        counts.lock()[0] += 1;
        for at in 0..jobs.len() {
            let step = async || {
                counts.lock()[1] += 1;
                JobResult::Ok(())
            };
            jobs.context(at).step("prepare", step).await?;
        }
        if jobs.iter().any(|line| line.is_bad) {
            return Err("failed".into());
        }
        Ok(())
    }
}

async fn add(rig: &Rig, jobs: usize, attempts: u32, is_bad: fn(usize) -> bool) {
    let lines = (0..jobs).map(|at| Line { is_bad: is_bad(at) });
    rig.queue
        .enqueue_all(lines)
        .max_attempts(attempts)
        .await
        .unwrap();
}

fn start(rig: &Rig) -> (WorkerHandle, Counts) {
    let (counts, retry) = (Counts::default(), RetryPolicy::constant(999 * SECOND));
    let worker = rig.start(|w| w.register::<Line>().state(Arc::clone(&counts)).retry(retry));
    (worker, counts)
}

#[tokio::test(start_paused = true)]
async fn steps_run_once_when_a_call_is_split() {
    let rig = Rig::new();
    add(&rig, 20, 1, |at| at == 13).await;
    let (worker, counts) = start(&rig);
    pass(3).await;
    assert_eq!(
        (
            worker.stats().succeeded,
            worker.stats().dead,
            counts.lock()[1]
        ),
        (19, 1, 20)
    );
}

#[tokio::test(start_paused = true)]
async fn an_outage_takes_few_calls() {
    let rig = Rig::new();
    add(&rig, 500, 2, |_| true).await;
    let (worker, counts) = start(&rig);
    pass(3).await;
    assert_eq!((worker.stats().retried, counts.lock()[0]), (500, 20));
}

#[tokio::test(start_paused = true)]
async fn many_bad_jobs_are_no_outage() {
    type IsBad = fn(usize) -> bool;
    let cases: [(IsBad, u32, u64); 4] = [
        (|at| at < 40, 2, 60),
        (|at| at % 2 == 0, 2, 50),
        (|at| at == 99, 2, 99),
        (|at| at != 77, 1, 1),
    ];
    for (is_bad, attempts, good) in cases {
        let rig = Rig::new();
        add(&rig, 100, attempts, is_bad).await;
        let (worker, _) = start(&rig);
        pass(3).await;
        assert_eq!(worker.stats().succeeded, good);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_runs_alone_does_not_wait_for_others() {
    let rig = Rig::new();
    add(&rig, 40, 5, |_| false).await;
    for _ in 0..2 {
        let queues = vec![QueueShare::new(QueueName::new("default").unwrap(), 40)];
        let lost = rig
            .queue
            .driver()
            .reserve(ReserveRequest::new(queues, 40, SECOND));
        assert_eq!(lost.await.unwrap().len(), 40);
        pass(2).await;
    }
    let (worker, counts) = start(&rig);
    pass(1).await;
    assert_eq!((worker.stats().succeeded, counts.lock()[0]), (40, 40));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_has_all_permits_does_not_wait_for_others() {
    let rig = Rig::new();
    rig.queue
        .set_limit("db", Limit::new(["default"]).concurrency(4))
        .await
        .unwrap();
    add(&rig, 40, 5, |_| false).await;
    let (worker, counts) = start(&rig);
    pass(1).await;
    assert_eq!((worker.stats().succeeded, counts.lock()[0]), (40, 10));
}
