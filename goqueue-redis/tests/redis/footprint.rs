//! Memory per waiting job.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support;
use crate::support::*;
use goqueue_core::Queue;

#[tokio::test]
async fn a_waiting_job_of_100_bytes_takes_less_than_320_bytes() {
    const JOBS: i64 = 2_000;
    let server = Server::with(&["--appendonly", "no"]).await;
    let queue = Queue::new(connect(&server.url()).await);
    let payload = format!("\"{}\"", "x".repeat(98));
    let batch = |driver: &Queue| {
        let jobs = (0..500).map(|_| {
            let id = goqueue_core::JobId::new();
            let json = serde_json::value::RawValue::from_string(payload.clone()).unwrap();
            let name = support::queue("bench");
            let envelope = goqueue_core::Envelope::new(id, "bench.job", name, json);
            let mut job = job("bench", envelope.encode());
            job.id = id;
            job
        });
        let (driver, jobs) = (driver.driver().clone(), jobs.collect());
        async move { driver.push(jobs).await.unwrap() }
    };
    for _ in 0..JOBS / 500 {
        batch(&queue).await;
    }
    assert_eq!(
        server.keys().await,
        ["goqueue:queues", "goqueue:{bench}:2:ready"]
    );
    let size = server
        .ask("MEMORY USAGE goqueue:{bench}:2:ready SAMPLES 0")
        .await;
    let each = redis::from_redis_value::<i64>(size).unwrap() / JOBS;
    println!("{each} bytes a job");
    assert!((100..=320).contains(&each), "{each} bytes");
}
