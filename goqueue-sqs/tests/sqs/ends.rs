//! Stopping workers, and runtimes and queues that disappear while in use.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use futures_util::future::join_all;
use goqueue_core::{Handler, Job, JobContext, JobResult, Queue, Worker, driver::Driver};
use serde::{Deserialize, Serialize};
use tokio::{
    runtime::Runtime,
    time::{Instant, sleep, timeout},
};

const SECOND: Duration = Duration::from_secs(1);
/// A poll takes up to a quarter of the lease.
const LEASE: Duration = Duration::from_secs(24);

#[derive(Serialize, Deserialize)]
struct Any;

impl Job for Any {
    const NAME: &'static str = "any";
    const QUEUE: &'static str = "q";
}

impl Handler for Any {
    async fn handle(self, _: JobContext) -> JobResult {
        Ok(())
    }
}

/// The strict service is slow while other tests run.
async fn connect_patiently(url: &str) -> goqueue_sqs::SqsDriver {
    connect_with(url, "response_timeout = \"30s\"").await
}

/// Runs a worker for a second in a runtime that then ends, as in a process whose `main` returns.
fn work(url: &str) {
    let runtime = Runtime::new().unwrap();
    runtime.block_on(async {
        let queue = Queue::new(connect_patiently(url).await);
        let worker = Worker::builder(&queue)
            .only_registered()
            .register::<Any>()
            .queue("q", 1)
            .queue("other", 1)
            .lease(LEASE);
        let began = Instant::now();
        worker
            .build()
            .unwrap()
            .run_until(sleep(SECOND))
            .await
            .unwrap();
        let took = began.elapsed();
        assert!(took < LEASE / 4 + 10 * SECOND, "it stops in time: {took:?}");
    });
    runtime.shutdown_background();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_worker_that_stopped_takes_no_job() {
    let cases = [MINISTACK, LOCALSTACK].map(|service| {
        let case = |kind| tokio::spawn(stops(service, kind));
        [Kind::Standard, Kind::Fifo].map(case)
    });
    for ended in join_all(cases.into_iter().flatten()).await {
        ended.unwrap();
    }
}

async fn stops(service: Service, kind: Kind) {
    let url = service.url(kind);
    let other = connect_patiently(&url).await;
    let worker = tokio::task::spawn_blocking({
        let url = url.clone();
        move || work(&url)
    });
    // During the stop its poll receives the job, and the worker releases it.
    sleep(3 * SECOND).await;
    other.push(vec![job("other", "meanwhile")]).await.unwrap();
    worker.await.unwrap();
    other.push(vec![job("q", "after")]).await.unwrap();
    let after = next(&other, "q", LEASE / 3).await;
    assert_eq!(after.attempt, 1, "{} {url}", service.name);
    let meanwhile = next(&other, "other", LEASE / 3).await;
    let spent = u32::from(kind == Kind::Fifo);
    assert!(meanwhile.attempt <= 1 + spent, "{} {url}", service.name);
}

#[test]
fn a_driver_works_on_when_its_runtime_has_ended() {
    let url = MINISTACK.url(Kind::Standard);
    let use_all = async |driver: &goqueue_sqs::SqsDriver, body: &'static str| {
        let waits = reserve(driver, "q", 1, 10 * SECOND);
        let pushed = async {
            sleep(SECOND / 2).await;
            driver.push(vec![job("q", body)]).await.unwrap();
        };
        let began = Instant::now();
        let (jobs, ()) = tokio::join!(waits, pushed);
        assert_eq!(jobs[0].body, body);
        assert!(began.elapsed() < 5 * SECOND, "{:?}", began.elapsed());
    };
    let first = Runtime::new().unwrap();
    let driver = first.block_on(async {
        let driver = connect(&url).await;
        use_all(&driver, "first").await;
        // A poll that is in flight when the runtime ends.
        let _ = reserve(&driver, "q", 1, SECOND).await;
        driver
    });
    first.shutdown_background();
    Runtime::new().unwrap().block_on(use_all(&driver, "second"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_is_deleted_under_its_worker_is_found_again() {
    let url = MINISTACK.url(Kind::Standard);
    let queue = Queue::new(connect(&url).await);
    queue.enqueue(Any).await.unwrap();
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Any>()
        .lease(LEASE)
        .build()
        .unwrap();
    let handle = worker.handle();
    let running = tokio::spawn(worker.run());
    let finished = async |count| {
        while handle.stats().succeeded < count {
            sleep(SECOND / 10).await;
        }
    };
    let patience = 20 * SECOND;
    timeout(patience, finished(1)).await.unwrap();
    let on_sqs = url_of(&url, "q").await;
    let deleted = raw(&url).delete_queue().queue_url(on_sqs).send().await;
    deleted.unwrap();
    let began = Instant::now();
    while queue.enqueue(Any).await.is_err() {
        assert!(began.elapsed() < patience, "it is made again");
    }
    let found = timeout(patience, finished(2)).await;
    assert!(found.is_ok(), "{:?}", handle.stats());
    handle.shutdown();
    running.await.unwrap().unwrap();
}
