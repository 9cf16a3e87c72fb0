//! Workers of a limited queue are notified like any other.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::{Queue, Worker, limit::Limit};

use crate::support::*;

#[tokio::test]
async fn each_job_of_a_chain_wakes_the_worker() {
    let server = Server::start().await;
    let producer = Queue::new(connect(&server.url()).await);
    let limit = Limit::new(["q"]).concurrency(100);
    producer.set_limit("api", limit).await.unwrap();
    let worker = Worker::builder(&Queue::new(connect(&server.url()).await));
    let worker = worker.only_registered().register::<Hopeless>();
    let worker = worker.queue("q", 1).build().unwrap();
    let handle = worker.handle();
    tokio::spawn(worker.run());
    // A worker that only polls takes 20 seconds for each.
    guarded(async {
        for number in 0..30 {
            producer
                .enqueue(Hopeless { number })
                .queue("q")
                .await
                .unwrap();
            until(async || handle.stats().dead > number.into()).await;
        }
    })
    .await;
    handle.abort();
}
