//! Batches, workflows and steps on the test queue. The conformance suite has the cases that depend
//! on a backend.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod codecs;
mod costs;
mod crashes;
mod creation;
mod deletion;
mod duplicates;
mod edges;
mod fan_in;
mod holders;
mod intercepting;
mod interruptions;
mod keys;
mod lost_records;
mod model;
mod old_records;
mod old_timers;
mod operators;
mod packed;
mod packed_retries;
mod refused_calls;
mod removals;
mod reports;
mod reruns;
mod restores;
mod right_results;
mod rules;
mod steps;
mod unseen_waits;
mod waits;
mod workflows;

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use goqueue_core::{
    BatchState, BatchStatus, Handler, Job, JobContext, JobResult, Queue, QueueName, RetryPolicy,
    Worker, WorkerBuilder, driver::Selection,
};
use goqueue_memory::testing::TestQueue;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::wrap::{FaultControl, FaultyDriver};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A job that the function of its [`App`] handles.
#[derive(Serialize, Deserialize)]
struct Tag(String);

fn tag(tag: impl Into<String>) -> Tag {
    Tag(tag.into())
}

impl Job for Tag {
    const NAME: &'static str = "tag";
}

impl Handler for Tag {
    async fn handle(self, cx: JobContext) -> JobResult {
        let app = cx.state::<App>()?;
        app.note(&self.0);
        (app.handler)(self.0, cx.clone()).await
    }
}

#[derive(Clone)]
struct App {
    test: TestQueue,
    queue: Queue,
    notes: Arc<Mutex<Vec<String>>>,
    handler: Arc<dyn Fn(String, JobContext) -> BoxFuture<'static, JobResult> + Send + Sync>,
}

impl App {
    fn new<F: Future<Output = JobResult> + Send + 'static>(
        handler: fn(String, JobContext) -> F,
    ) -> Self {
        let test = TestQueue::new();
        Self {
            queue: test.queue().clone(),
            test,
            notes: Arc::default(),
            handler: Arc::new(move |tag, cx| Box::pin(handler(tag, cx))),
        }
    }

    fn succeeding() -> Self {
        Self::new(|_, _| async { Ok(()) })
    }

    /// Returns another handle to the backend, whose calls can fail.
    fn faulty(&self) -> (Queue, FaultControl) {
        let driver = FaultyDriver::new(Arc::clone(self.queue.driver()));
        let faults = driver.faults();
        (Queue::new(driver), faults)
    }

    /// Returns another handle to the backend, which cannot look jobs up.
    fn blind(&self) -> Queue {
        crate::rig::without_lookups(Arc::clone(self.queue.driver()))
    }

    fn worker(&self, queue: &Queue) -> WorkerBuilder {
        Worker::builder(queue)
            .only_registered()
            .register::<Tag>()
            .state(self.clone())
            .retry(RetryPolicy::constant(SECOND))
    }

    async fn drain(&self) {
        self.test
            .drain_with(self.worker(&self.queue))
            .await
            .unwrap();
    }

    /// Drains the default queue through another handle.
    async fn drain_on(&self, queue: &Queue) {
        self.test.drain_with(self.worker(queue)).await.unwrap();
    }

    async fn drain_queue(&self, name: &str) {
        let worker = self.worker(&self.queue).queue(name, 1);
        worker.build().unwrap().drain().await.unwrap();
    }

    async fn drain_after(&self, time: Duration) {
        self.test.advance(time);
        self.drain().await;
    }

    async fn retry_dead(&self) {
        let name = QueueName::new("default").unwrap();
        assert_eq!(
            self.queue
                .inspect()
                .unwrap()
                .requeue_dead(&name, Selection::All)
                .await
                .unwrap(),
            1
        );
        self.drain().await;
    }

    fn note(&self, note: &str) {
        self.notes.lock().push(note.into());
    }

    fn count(&self, note: &str) -> usize {
        self.notes.lock().iter().filter(|one| *one == note).count()
    }

    fn notes(&self) -> String {
        self.notes.lock().join(" ")
    }
}

/// Returns the state, and the numbers of succeeded, dead, cancelled and pending jobs.
fn counts(status: goqueue_core::Result<BatchStatus>) -> (BatchState, [u64; 4]) {
    let status = status.unwrap();
    (
        status.state,
        [
            status.succeeded,
            status.dead,
            status.cancelled,
            status.pending,
        ],
    )
}
