//! What a workflow leaves on the server.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use goqueue_core::{Queue, Worker};

use crate::support::{Echo, GUARD, Server, connect};

#[tokio::test]
async fn deleted_batches_and_workflows_leave_only_keys_that_expire() {
    let server = Server::with(&["--appendonly", "no"]).await;
    let queue = Queue::new(connect(&server.url()).await);
    let short = Duration::from_millis(1);
    let mut flow = queue.workflow("w").keep(short).deadline(short);
    flow.add("large", Echo("x".repeat(40_000)));
    flow.enqueue().await.unwrap();
    queue
        .batch("b")
        .keep(short)
        .deadline(short)
        .enqueue_all([Echo("x".into())])
        .await
        .unwrap();
    let began = tokio::time::Instant::now();
    loop {
        let worker = Worker::builder(&queue).only_registered().register::<Echo>();
        worker.build().unwrap().drain().await.unwrap();
        let mut keys = server.keys().await;
        let expires = |key: &mut String| key.ends_with(":history") || key.ends_with(":batchcopy");
        for key in keys.extract_if(.., expires) {
            let ttl = server.ask(&format!("TTL {key}")).await;
            let ttl: i64 = redis::from_redis_value(ttl).unwrap();
            // The choice of a copy outlasts a job that is delayed by a year.
            let days = if key.ends_with(":history") { 40 } else { 430 };
            assert!((1..=days * 86_400).contains(&ttl), "{key}: {ttl}");
        }
        keys.retain(|key| key.contains(":state:") && !key.ends_with(":worker"));
        if keys.is_empty() {
            return;
        }
        assert!(began.elapsed() < GUARD, "{keys:?}");
        tokio::time::sleep(short * 100).await;
    }
}
