//! Stopping workers, and runtimes and queues that disappear while in use.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::{Handler, Job, JobContext, JobResult, Worker, driver::Driver};
use serde::{Deserialize, Serialize};
use tokio::{
    runtime::{Builder, Runtime},
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

const SECOND: Duration = Duration::from_secs(1);
/// A poll takes up to a quarter of the lease.
const LEASE: Duration = Duration::from_secs(60);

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

on_services!(an_idle_worker_that_stopped_takes_no_job);
async fn an_idle_worker_that_stopped_takes_no_job(service: Service) {
    tokio::join!(stops(service, Kind::Standard), stops(service, Kind::Fifo));
}

async fn stops(service: Service, kind: Kind) {
    let url = service.url(kind);
    let other = connect(&url).await;
    let proxy = Proxy::before(&url).await;
    let through = proxy.through(&url);
    let (started, handle) = oneshot::channel();
    // The runtime ends with the worker, as in a process whose `main` returns.
    let worker = tokio::task::spawn_blocking(move || {
        let runtime = Runtime::new().unwrap();
        runtime.block_on(async {
            let worker = Worker::builder(&client(&through).await)
                .only_registered()
                .register::<Any>()
                .queue("q", 1)
                .queue("other", 1)
                .lease(LEASE)
                .build()
                .unwrap();
            started.send(worker.handle()).unwrap();
            worker.run().await.unwrap();
        });
        runtime.shutdown_background();
    });
    until(|| proxy.polls() >= 2).await;
    handle.await.unwrap().shutdown();
    // During the stop its poll receives the job, and the worker releases it.
    other.push(vec![job("other", "meanwhile")]).await.unwrap();
    worker.await.unwrap();
    other.push(vec![job("q", "after")]).await.unwrap();
    let after = next(&other, "q", PATIENCE).await;
    assert_eq!(after.attempt, 1, "{} {url}", service.name);
    let meanwhile = next(&other, "other", PATIENCE).await;
    let spent = u32::from(kind == Kind::Fifo);
    assert!(meanwhile.attempt <= 1 + spent, "{} {url}", service.name);
}

#[test]
fn a_driver_works_on_when_its_runtime_has_ended() {
    leaves_a_poll_behind(drop);
}

#[test]
fn no_reservation_waits_for_the_poll_of_a_runtime_that_stands_still() {
    leaves_a_poll_behind(|runtime| runtime);
}

fn leaves_a_poll_behind<T>(leave: impl FnOnce(Runtime) -> T) {
    let url = MINISTACK.url(Kind::Standard);
    let first = Builder::new_current_thread().enable_all().build().unwrap();
    let second = Runtime::new().unwrap();
    let proxy = second.block_on(Proxy::before(&url));
    let driver = first.block_on(connect(&proxy.through(&url)));
    // A poll that is in flight when the runtime is left. It follows a receive that does not wait.
    let _poll = first.block_on(async {
        tokio::select! {
            held = proxy.hold("ReceiveMessage", 1) => held.unwrap(),
            jobs = reserve(&driver, "q", 1, PATIENCE) => panic!("{jobs:?}"),
        }
    });
    assert_eq!(proxy.polls(), 1);
    let _first = leave(first);
    second.block_on(async {
        let pushed = async {
            until(|| proxy.polls() >= 2).await;
            driver.push(vec![job("q", "second")]).await.unwrap();
        };
        let (jobs, ()) = tokio::join!(reserve(&driver, "q", 1, PATIENCE), pushed);
        assert_eq!(jobs[0].body, "second");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_is_deleted_under_its_worker_is_found_again() {
    let url = MINISTACK.url(Kind::Standard);
    let queue = client(&url).await;
    queue.enqueue(Any).await.unwrap();
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Any>()
        .lease(LEASE)
        .build()
        .unwrap();
    let handle = worker.handle();
    tokio::spawn(worker.run());
    let finished = async |count| {
        while handle.stats().succeeded < count {
            sleep(SECOND / 10).await;
        }
    };
    timeout(PATIENCE, finished(1)).await.unwrap();
    let on_sqs = url_of(&url, "q").await;
    let deleted = raw(&url).delete_queue().queue_url(on_sqs).send().await;
    deleted.unwrap();
    let began = Instant::now();
    while queue.enqueue(Any).await.is_err() {
        assert!(began.elapsed() < PATIENCE, "it is made again");
    }
    let found = timeout(PATIENCE, finished(2)).await;
    assert!(found.is_ok(), "{:?}", handle.stats());
}
