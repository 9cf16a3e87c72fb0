//! A cancellation of parents and their children.

use std::time::Duration;

use goqueue_core::{Handler, Job, JobContext, JobResult, Queue, Worker};
use goqueue_memory::MemoryDriver;
use goqueue_web::select::{Action, Change, State};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const MINUTE: Duration = Duration::from_secs(60);

/// Waits for a child in a queue that is listed before its own, and that no worker serves.
#[derive(Serialize, Deserialize)]
struct Parent;

impl Job for Parent {
    const NAME: &'static str = "parent";
}

impl Handler for Parent {
    async fn handle(self, cx: JobContext) -> JobResult {
        let child = cx.queue_handle().enqueue(Parent).queue("children");
        cx.call("child", child).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_parent_does_not_die_of_a_child_that_is_cancelled_with_it() {
    let queue = Queue::new(MemoryDriver::new());
    queue.enqueue(Parent).await.unwrap();
    let worker = Worker::builder(&queue).only_registered();
    let worker = worker.register::<Parent>().build().unwrap();
    let handle = worker.handle();
    tokio::spawn(worker.run());
    sleep(MINUTE).await;

    let change = Change::new(&queue, Action::Cancel, None, &State::LIVE, None);
    let mut change = change.await.unwrap();
    while change.is_searching() {
        change.choose(|_, _| Some(true)).await.unwrap();
    }
    assert_eq!(change.left(), 2);
    while change.apply().await.unwrap().is_some() {
        sleep(MINUTE).await;
    }
    assert!(change.counts.done > 0);
    assert_eq!(handle.stats().dead, 0);
}
