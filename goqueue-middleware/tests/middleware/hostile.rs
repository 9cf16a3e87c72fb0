//! Layers with hostile jobs and handlers.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use crate::common;
use std::{fmt, time::Duration};

use crate::common::{Act, SECOND, memory, run, serve};
use goqueue_core::{
    Handler, Job, JobContext, JobError, JobResult, Worker, WorkerBuilder, middleware::JobRequest,
};
use goqueue_middleware::{
    CircuitBreakerLayer, ConcurrencyLimitLayer, RateLimitLayer, SkipLayer, TimeoutLayer,
    default_stack,
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// Every layer that may keep a job from running, with limits that are never reached.
fn all(worker: WorkerBuilder) -> WorkerBuilder {
    default_stack(worker)
        .layer(SkipLayer::when(|_| false, "never"))
        .layer(CircuitBreakerLayer::new(1000, SECOND))
        .layer(ConcurrencyLimitLayer::new(50))
        .layer(RateLimitLayer::new(1000, SECOND))
        .layer(TimeoutLayer::new(Duration::MAX))
}

#[tokio::test(start_paused = true)]
async fn a_function_that_panics_fails_its_own_job_only() {
    fn key(request: &JobRequest) -> Option<String> {
        assert!(!request.headers().contains_key("bad"), "no such customer");
        Some("key".into())
    }
    let layers: [fn(WorkerBuilder) -> WorkerBuilder; 4] = [
        |worker| worker.layer(ConcurrencyLimitLayer::new(1).by(key)),
        |worker| worker.layer(RateLimitLayer::new(5, SECOND).by(key)),
        |worker| worker.layer(CircuitBreakerLayer::new(1, SECOND).by(key)),
        |worker| worker.layer(SkipLayer::new(|job| key(job).and(None))),
    ];
    for (at, layer) in layers.into_iter().enumerate() {
        let queue = memory();
        let bad = queue.enqueue(Act::Succeed).header("bad", "yes");
        bad.max_attempts(1).await.unwrap();
        queue.enqueue_all(vec![Act::Succeed; 5]).await.unwrap();
        let seen = serve(&queue, 60, layer).await;
        let counts = (seen.count("dead"), seen.count("succeeded"));
        assert_eq!(counts, (1, 5), "layer {at}: {:?}", seen.ends());
    }
}

#[tokio::test(start_paused = true)]
async fn limits_at_the_ends_of_their_ranges_let_jobs_run() {
    for limit in [0, 1, usize::MAX] {
        for time in [Duration::ZERO, Duration::from_nanos(1), Duration::MAX] {
            let seen = run([Act::Succeed, Act::Brief, Act::Fail], |worker| {
                worker
                    .layer(ConcurrencyLimitLayer::new(limit).snooze_for(time))
                    .layer(CircuitBreakerLayer::new(limit as u32, time).all_together())
                    .layer(RateLimitLayer::new(limit, time))
            })
            .await;
            assert!(seen.count("succeeded") > 0, "{limit} {time:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_ignores_its_cancellation_frees_what_it_holds() {
    let queue = memory();
    let concurrency = ConcurrencyLimitLayer::new(1);
    let breaker = CircuitBreakerLayer::new(1, 1000 * SECOND);
    let layers = |worker: WorkerBuilder| {
        all(worker)
            .layer(breaker.clone())
            .layer(concurrency.clone())
            .shutdown_grace(SECOND)
    };
    queue.enqueue(Act::Hang).await.unwrap();
    let stopped = serve(&queue, 5, layers).await;
    assert_eq!(stopped.count("released"), 1, "{:?}", stopped.ends());
    let name = "default".to_owned().try_into().unwrap();
    queue.inspect().unwrap().purge(&name).await.unwrap();
    queue.enqueue(Act::Succeed).await.unwrap();
    assert_eq!(serve(&queue, 1, layers).await.count("succeeded"), 1);
}

#[tokio::test(start_paused = true)]
async fn limits_within_limits_do_not_block_each_other() {
    let queue = memory();
    for customer in ["a", "b"] {
        let jobs = queue.enqueue_all(vec![Act::Brief; 100]);
        jobs.header("customer", customer).await.unwrap();
    }
    let by = |job: &JobRequest| job.headers().get("customer").cloned();
    let seen = serve(&queue, 6, |worker| {
        worker
            .layer(ConcurrencyLimitLayer::new(2).all_together())
            .layer(ConcurrencyLimitLayer::new(1).by(by))
    })
    .await;
    assert_eq!(seen.count("succeeded"), 200);
}

#[tokio::test(start_paused = true)]
async fn a_key_for_each_job_holds_none_up() {
    let queue = memory();
    queue.enqueue_all(vec![Act::Succeed; 5000]).await.unwrap();
    let by = |job: &JobRequest| Some(job.id().to_string());
    let seen = serve(&queue, 10, |worker| {
        worker
            .layer(CircuitBreakerLayer::new(1, SECOND).by(by))
            .layer(ConcurrencyLimitLayer::new(1).by(by))
            .layer(RateLimitLayer::new(1, SECOND).by(by))
    })
    .await;
    assert_eq!(seen.count("succeeded"), 5000);
}

/// When the error of a handler panics.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Panic {
    WhenShown,
    WhenDropped,
    WithABomb,
}

struct Bomb;

impl Drop for Bomb {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            panic!("dropped");
        }
    }
}

struct Unspeakable;

impl fmt::Debug for Unspeakable {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("shown")
    }
}

impl fmt::Display for Unspeakable {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("shown")
    }
}

impl std::error::Error for Unspeakable {}

impl Job for Panic {
    const NAME: &'static str = "evil";
}

impl Handler for Panic {
    async fn handle(self, _: JobContext) -> JobResult {
        match self {
            Panic::WhenShown => Err(JobError::from(Unspeakable)),
            Panic::WhenDropped => {
                let _bomb = Bomb;
                sleep(100 * SECOND).await;
                Ok(())
            }
            Panic::WithABomb => std::panic::panic_any(Bomb),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_evil_handler_fails_and_the_others_run() {
    for evil in [Panic::WhenShown, Panic::WhenDropped, Panic::WithABomb] {
        for is_layered in [false, true] {
            let queue = memory();
            let job = queue.enqueue(evil).timeout(SECOND).max_attempts(2);
            job.await.unwrap();
            queue.enqueue(Act::Succeed).delay(5 * SECOND).await.unwrap();
            let seen = common::Seen::new();
            let builder = Worker::builder(&queue)
                .only_registered()
                .register::<Panic>()
                .register::<Act>()
                .concurrency(1)
                .state(seen.clone());
            let builder = if is_layered { all(builder) } else { builder };
            let worker = builder.build().unwrap();
            let handle = worker.handle();
            worker.run_until(sleep(600 * SECOND)).await.unwrap();
            let stats = handle.stats();
            let counts = (stats.succeeded, stats.dead, stats.in_flight);
            assert_eq!(counts, (1, 1, 0), "{evil:?} {is_layered} {stats:?}");
        }
    }
}
