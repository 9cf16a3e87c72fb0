//! Jobs that lost a worker, independent of the driver.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::time::Duration;

use goqueue_core::{
    Handler, Job, JobContext, JobResult, Queue, QueueName, Worker,
    driver::{QueueShare, ReserveRequest},
};
use goqueue_memory::MemoryDriver;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Report;

impl Job for Report {
    const NAME: &'static str = "report";
}

impl Handler for Report {
    async fn handle(self, cx: JobContext) -> JobResult {
        assert!(cx.attempt() == 2 && !cx.is_last_attempt());
        Ok(())
    }
}

/// The jobs run one at a time, and those that had to wait are due a little later.
#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_all_of_them() {
    let queue = Queue::new(MemoryDriver::new());
    queue
        .enqueue_all((0..50).map(|_| Report))
        .max_attempts(2)
        .await
        .unwrap();
    let lease = Duration::from_secs(1);
    let share = QueueShare::new(QueueName::new("default").unwrap(), 50);
    let request = ReserveRequest::new(vec![share], 50, lease);
    assert_eq!(queue.driver().reserve(request).await.unwrap().len(), 50);
    tokio::time::sleep(lease).await;

    let worker = Worker::builder(&queue).only_registered();
    let worker = worker.register::<Report>().concurrency(50).build().unwrap();
    assert_eq!(worker.drain().await.unwrap().finished, 50);
}
