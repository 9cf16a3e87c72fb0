//! Only a job that reaches its handler uses up a start of a limit or of a group.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use crate::common::{Act, SECOND, Seen, memory, serve};
use goqueue_core::{
    JobError, Queue,
    limit::Limit,
    middleware::{JobRequest, Next, from_fn},
};
use goqueue_middleware::{CircuitBreakerLayer, SkipLayer};
use tokio::time::{Instant, sleep};

async fn limited(rate: &str) -> Queue {
    let queue = memory();
    let limit = Limit::new(["default"]).rate(rate.parse().unwrap());
    queue.set_limit("api", limit).await.unwrap();
    queue
}

/// Returns two queues with these jobs: one has the rate as a limit, and the other as that of a
/// group.
async fn with_rate(rate: &str, jobs: Vec<Act>) -> [Queue; 2] {
    let (limited, grouped) = (limited(rate).await, memory());
    limited.enqueue_all(jobs.clone()).await.unwrap();
    let jobs = grouped.enqueue_all(jobs).group("tenant");
    jobs.group_concurrency(5).group_rate(rate).await.unwrap();
    [limited, grouped]
}

/// Serves the queue for five minutes, with a circuit that opens after two failures.
async fn with_circuit(queue: &Queue) -> Seen {
    let layer = CircuitBreakerLayer::new(2, 10 * SECOND);
    serve(queue, 300, |worker| worker.concurrency(1).layer(layer)).await
}

#[tokio::test(start_paused = true)]
async fn jobs_that_an_open_circuit_snoozes_use_up_no_start() {
    for queue in with_rate("25/1h", vec![Act::FailUntil(5); 20]).await {
        let seen = with_circuit(&queue).await;
        assert!(seen.count("snoozed") > 0);
        assert_eq!((seen.starts().len(), seen.count("succeeded")), (22, 20));
    }
}

#[tokio::test(start_paused = true)]
async fn the_rate_holds_although_starts_are_returned() {
    for queue in with_rate("25/1h", vec![Act::FailUntil(5); 60]).await {
        assert_eq!(with_circuit(&queue).await.starts().len(), 25);
    }
}

#[tokio::test(start_paused = true)]
async fn skipped_jobs_use_up_no_start() {
    let jobs = [vec![Act::Discard; 10], vec![Act::Succeed; 10]].concat();
    for queue in with_rate("3/1h", jobs).await {
        let layer = SkipLayer::new(|job| {
            let is_outdated = job.context().payload().get().contains("Discard");
            is_outdated.then(|| JobError::discard("outdated"))
        });
        let seen = serve(&queue, 300, |worker| worker.concurrency(1).layer(layer)).await;
        assert_eq!(seen.starts().len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_counts_from_the_handler_and_a_slow_layer_delays_no_other_job() {
    let queue = limited("3/1m").await;
    queue.enqueue_all(vec![Act::Succeed; 6]).await.unwrap();
    let first = Instant::now();
    let layer = from_fn(move |job: JobRequest, next: Next| async move {
        sleep((40 * SECOND).saturating_sub(first.elapsed())).await;
        next.run(job).await
    });
    let starts = serve(&queue, 200, |worker| worker.layer(layer))
        .await
        .starts();
    assert_eq!(starts.len(), 6);
    assert!(starts[2] < 41_000 && starts[3] >= 100_000, "{starts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_a_layer_calls_after_the_run_has_no_start() {
    for queue in with_rate("1/1h", vec![Act::Succeed; 3]).await {
        let layer = from_fn(|job: JobRequest, next: Next| async move {
            tokio::spawn(async move {
                sleep(SECOND).await;
                next.run(job).await
            });
            Err(JobError::discard("too slow"))
        });
        let seen = serve(&queue, 60, |worker| worker.concurrency(1).layer(layer)).await;
        assert_eq!((seen.count("discarded"), seen.starts().len()), (3, 0));
    }
}
