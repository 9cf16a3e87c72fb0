//! Bulk handlers, on a paused clock.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    BulkHandler, Handler, Job, JobContext, JobError, JobId, JobResult, Jobs, WorkerBuilder,
    WorkerHandle, bulk, limit::Limit,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::rig::{Rig, Task, pass};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Row {
    Good,
    Rejected,
    Permanent,
    Panics,
    Hangs,
    Throttled,
    Holds,
}

/// The size of each call.
type Calls = Arc<Mutex<Vec<usize>>>;

impl Job for Row {
    const NAME: &'static str = "row";
}

impl Handler for Row {
    async fn handle(self, cx: JobContext) -> JobResult {
        bulk::handle::<Self>(cx, 8, 5 * SECOND).await
    }
}

impl BulkHandler for Row {
    async fn handle_all(jobs: Jobs<Self>) -> JobResult {
        jobs.state::<Calls>()?.lock().push(jobs.len());
        for (at, row) in jobs.iter().enumerate() {
            match row {
                Row::Good => {}
                Row::Holds => {
                    jobs.context(at).hold_limit("db", 999 * SECOND).await?;
                    return Err("429".into());
                }
                Row::Rejected => jobs.fail(at, JobError::permanent("rejected")),
                Row::Permanent => return Err(JobError::permanent("bad")),
                Row::Panics => panic!("bad"),
                Row::Hangs => std::future::pending().await,
                Row::Throttled => return Err(JobError::retry_in(999 * SECOND, "429")),
            }
        }
        Ok(())
    }
}

fn start(rig: &Rig, set: fn(WorkerBuilder) -> WorkerBuilder) -> (WorkerHandle, Calls) {
    let calls = Calls::default();
    (
        rig.start(|w| set(w.register::<Row>().state(Arc::clone(&calls)).concurrency(1))),
        calls,
    )
}

/// Enqueues one job and good ones after it. Returns the id of the first.
async fn add(rig: &Rig, first: Row, jobs: usize, attempts: u32) -> JobId {
    let rows = (0..jobs).map(|at| if at == 0 { first } else { Row::Good });
    rig.queue
        .enqueue_all(rows)
        .max_attempts(attempts)
        .await
        .unwrap()[0]
        .id()
}

#[tokio::test(start_paused = true)]
async fn a_call_begins_when_it_is_full_or_has_waited() {
    let rig = Rig::new();
    add(&rig, Row::Rejected, 19, 5).await;
    rig.queue.enqueue_raw("row", "7").await.unwrap();
    rig.queue.enqueue(Task("plain".into(), 0)).await.unwrap();
    let (worker, calls) = start(&rig, |w| {
        w.lease(SECOND)
            .timeout(SECOND)
            .unknown_job_timeout(Duration::ZERO)
    });
    pass(4).await;
    assert_eq!((calls.lock().clone(), rig.runs("plain")), (vec![8, 8], 1));
    pass(2).await;
    assert_eq!(*calls.lock(), [8, 8, 3]);
    assert_eq!((worker.stats().succeeded, worker.stats().dead), (19, 2));
}

#[tokio::test(start_paused = true)]
async fn a_bad_job_dies_alone_however_it_fails() {
    for bad in [Row::Permanent, Row::Panics, Row::Hangs, Row::Throttled] {
        let rig = Rig::new();
        add(&rig, bad, 8, 1).await;
        let (worker, calls) = start(&rig, |w| w.timeout(SECOND));
        pass(5).await;
        assert_eq!(*calls.lock(), [8, 4, 2, 1, 1, 2, 4], "{bad:?}");
        assert_eq!((worker.stats().succeeded, worker.stats().dead), (7, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_layer_takes_no_other_job_to_the_dead_letters() {
    let rig = Rig::new();
    add(&rig, Row::Hangs, 8, 2).await;
    let (worker, _) = start(&rig, |w| {
        w.concurrency(2)
            .layer(tower::timeout::TimeoutLayer::new(9 * SECOND))
    });
    pass(30).await;
    assert_eq!((worker.stats().succeeded, worker.stats().dead), (7, 1));
}

#[tokio::test(start_paused = true)]
async fn a_delay_applies_to_all_jobs_without_further_calls() {
    let rig = Rig::new();
    add(&rig, Row::Throttled, 8, 5).await;
    let (worker, calls) = start(&rig, |w| w);
    pass(1).await;
    assert_eq!((calls.lock().len(), worker.stats().retried), (1, 8));
}

#[tokio::test(start_paused = true)]
async fn a_pause_or_a_shutdown_releases_what_was_gathered() {
    let rig = Rig::new();
    add(&rig, Row::Good, 3, 1).await;
    let (worker, calls) = start(&rig, |w| w);
    pass(1).await;
    rig.queue
        .pause("default")
        .resume_after(6 * SECOND)
        .await
        .unwrap();
    pass(8).await;
    assert_eq!((worker.stats().released, worker.stats().in_flight), (3, 3));
    worker.shutdown();
    tokio::time::timeout(SECOND / 10, worker.ended())
        .await
        .unwrap();
    assert_eq!((calls.lock().len(), worker.stats().released), (0, 6));
}

#[tokio::test(start_paused = true)]
async fn a_call_continues_without_a_cancelled_job() {
    let rig = Rig::new();
    let id = add(&rig, Row::Hangs, 24, 1).await;
    let (worker, calls) = start(&rig, |w| w);
    pass(9).await;
    assert_eq!(worker.stats().in_flight, 9, "one call and one slot");
    rig.queue.job("default", id).cancel().await.unwrap();
    pass(3).await;
    assert_eq!(
        (calls.lock().clone(), worker.stats().succeeded),
        (vec![8, 7, 8, 8], 23)
    );
}

#[tokio::test(start_paused = true)]
async fn an_abort_ends_a_call() {
    let rig = Rig::new();
    add(&rig, Row::Hangs, 8, 1).await;
    let (worker, _) = start(&rig, |w| w);
    pass(1).await;
    worker.abort();
    tokio::time::timeout(SECOND / 10, worker.ended())
        .await
        .unwrap();
    assert_eq!(worker.stats().released, 8);
}

#[tokio::test(start_paused = true)]
async fn a_limit_counts_each_job() {
    let rig = Rig::new();
    rig.queue
        .set_limit("db", Limit::new(["default"]).concurrency(3))
        .await
        .unwrap();
    add(&rig, Row::Good, 7, 1).await;
    let (_, calls) = start(&rig, |w| w);
    pass(17).await;
    assert_eq!(*calls.lock(), [3, 3, 1]);
}

#[tokio::test(start_paused = true)]
async fn no_call_is_repeated_during_a_hold() {
    let rig = Rig::new();
    rig.queue
        .set_limit("db", Limit::new(["default"]).concurrency(9))
        .await
        .unwrap();
    add(&rig, Row::Holds, 8, 1).await;
    let (worker, calls) = start(&rig, |w| w);
    pass(9).await;
    assert_eq!((calls.lock().len(), worker.stats().released), (1, 8));
}

#[tokio::test(start_paused = true)]
async fn splitting_ends_when_every_call_times_out() {
    let rig = Rig::new();
    rig.queue.enqueue_all([Row::Hangs; 8]).await.unwrap();
    let (worker, calls) = start(&rig, |w| w.timeout(SECOND / 20));
    pass(1).await;
    assert_eq!((calls.lock().len(), worker.stats().retried), (10, 8));
}
