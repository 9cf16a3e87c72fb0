//! A statement cannot write a record twice.

use std::sync::Arc;

use goqueue_core::{Handler, Job, JobContext, JobResult, Queue, Worker};
use serde::{Deserialize, Serialize};
use tokio::{sync::Barrier, time::timeout};

use crate::support::*;

#[derive(Serialize, Deserialize)]
struct Meet;

impl Job for Meet {
    const NAME: &'static str = "meet";
}

impl Handler for Meet {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Arc<Barrier>>()?.wait().await;
        Ok(())
    }
}

#[tokio::test]
async fn two_copies_of_a_tracked_job_may_end_together() {
    let database = Database::new().await;
    let queue = Queue::new(database.driver().await);
    let job = queue.enqueue(Meet).tracked(LEASE).into_new_job().unwrap();
    push(&**queue.driver(), vec![job.clone(), job.clone()]).await;
    let worker = Worker::builder(&queue).only_registered().register::<Meet>();
    let worker = worker.lease(LEASE).state(Arc::new(Barrier::new(2)));
    let report = timeout(HANG, worker.build().unwrap().drain())
        .await
        .unwrap();
    assert_eq!(report.unwrap().finished, 2);
    queue
        .job("default", job.id)
        .result::<()>(HANG)
        .await
        .unwrap();
    database.drop().await;
}
