//! Derived options that belong to a job type.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use goqueue::prelude::*;
use goqueue_conformance::MemoryDriver;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(unique_by = "self.0", unique_for = "1h", register = false)]
struct Welcome(u64);

#[derive(Serialize, Deserialize, Job)]
#[job(
    unique_by = "self.0",
    max_attempts = 1,
    timeout = "100ms",
    register = false
)]
struct Invoice(u64);

impl Handler for Invoice {
    async fn handle(self, _: JobContext) -> JobResult {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn unique_by_is_a_key_per_type() {
    let queue = Queue::new(MemoryDriver::new());
    queue.enqueue(Welcome(7)).await.unwrap();
    let invoice = queue.enqueue(Invoice(7)).await.unwrap();
    assert!(!invoice.is_duplicate());
    for again in [
        queue.enqueue(Invoice(7)),
        queue.enqueue(Invoice(8)).unique_by(7),
        queue.enqueue_raw("invoice", "7").unique_by("7"),
        // The stored form, which must never change.
        queue.enqueue(Welcome(1)).unique_key("invoice#7"),
    ] {
        assert_eq!(again.await.unwrap(), Enqueued::Duplicate(invoice.id()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_enqueued_by_name_has_the_derived_options() {
    let queue = Queue::new(MemoryDriver::new());
    let id = queue.enqueue_raw("invoice", "7").await.unwrap().id();
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Invoice>();
    worker.build().unwrap().drain().await.unwrap();
    let status = queue.job("default", id).status().await.unwrap();
    assert_eq!(status.to_string(), "dead: timed out after 100ms");
}

#[derive(Serialize, Deserialize, Job)]
#[job(timeout = "none", max_attempts = 1, register = false)]
struct Migration;

#[tokio::test(start_paused = true)]
async fn a_type_without_a_limit_may_be_silent_beyond_the_timeout_of_its_worker() {
    let queue = Queue::new(MemoryDriver::new());
    queue.enqueue(Migration).await.unwrap();

    let migrate = async |_: Migration, cx: JobContext| {
        assert_eq!(cx.timeout(), None);
        tokio::time::sleep(std::time::Duration::from_mins(31)).await;
        JobResult::Ok(())
    };
    let worker = Worker::builder(&queue).only_registered().handle(migrate);
    let worker = worker.timeout(std::time::Duration::from_secs(1));
    let report = worker.build().unwrap().drain().await.unwrap();
    assert_eq!((report.finished, report.failed), (1, 0));
}
