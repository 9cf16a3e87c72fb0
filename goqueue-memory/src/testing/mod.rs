//! Helpers for tests of applications: check enqueued jobs, run them, and advance the time.
//!
//! ```
//! # use std::time::Duration;
//! # use goqueue_core::{Handler, Job, JobContext, JobResult};
//! # use goqueue_memory::testing::TestQueue;
//! # use serde::{Deserialize, Serialize};
//! #[derive(Serialize, Deserialize)]
//! struct Remind {
//!     user_id: u64,
//! }
//! # impl Job for Remind {
//! #     const NAME: &'static str = "remind";
//! # }
//!
//! impl Handler for Remind {
//!     async fn handle(self, _cx: JobContext) -> JobResult {
//!         Ok(())
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> goqueue_core::Result<()> {
//! let test = TestQueue::new();
//! let tomorrow = Duration::from_secs(24 * 3600);
//! test.queue().enqueue(Remind { user_id: 7 }).delay(tomorrow).await?;
//! test.assert_enqueued(|job: &Remind| job.user_id == 7);
//!
//! test.advance(tomorrow);
//! let worker = test.worker().register::<Remind>(); // not needed when it is derived
//! assert_eq!(test.drain_with(worker).await?.finished, 1);
//! assert!(test.enqueued::<Remind>().is_empty());
//! assert!(test.dead_letters().is_empty());
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/testing-your-jobs.md`.

mod any;
mod time;

use futures_util::FutureExt;
use goqueue_core::{
    Job, Queue, QueueName, Report, Result, Worker, WorkerBuilder, driver::DeadLetterInfo,
};

use crate::MemoryDriver;
pub use any::QueueExt;
use any::{Stored, decode};

/// An in-memory queue for tests. Each has its own store, so tests can run in parallel. Cheap to
/// clone.
///
/// It has no transactions. For code that enqueues in a transaction, use a queue on your database
/// with [`QueueExt`].
#[derive(Clone, Debug)]
pub struct TestQueue {
    driver: MemoryDriver,
    queue: Queue,
}

impl TestQueue {
    /// Creates an empty queue with the default settings.
    #[must_use]
    pub fn new() -> Self {
        let driver = MemoryDriver::for_test();
        let queue = Queue::new(driver.clone());
        Self { driver, queue }
    }

    /// Turns all schedules off: those of job types, those of workers and those that are set at run
    /// time. Without this, a schedule on any job type of the program adds its jobs to each test
    /// that lets time pass. Call it before you use the [queue](Self::queue).
    #[must_use]
    pub fn without_schedules(mut self) -> Self {
        self.queue = self.queue.without_schedules();
        self
    }

    /// Keeps finished jobs for this long, as `finished.keep` does. Call it before you use the
    /// [queue](Self::queue).
    #[must_use]
    pub fn keeping_finished(mut self, keep: std::time::Duration) -> Self {
        let mut config = self.queue.config().clone();
        config.finished.keep = Some(keep);
        self.queue = self.queue.with_config(config);
        self
    }

    /// Returns the queue for the code under test.
    #[must_use]
    pub fn queue(&self) -> &Queue {
        &self.queue
    }

    /// Returns the underlying driver.
    #[must_use]
    pub fn driver(&self) -> &MemoryDriver {
        &self.driver
    }

    /// Returns the live jobs of this type in all queues (ready, scheduled and running), in the
    /// order in which they were enqueued.
    ///
    /// # Panics
    /// Panics if a payload cannot be deserialized as `J`, or if the queue is closed.
    #[must_use]
    #[track_caller]
    pub fn enqueued<J: Job>(&self) -> Vec<J> {
        decode(&self.stored())
    }

    /// Like [`enqueued`](TestQueue::enqueued), for one queue.
    ///
    /// # Panics
    /// In the same cases, and if the name of the queue is invalid.
    #[must_use]
    #[track_caller]
    pub fn enqueued_in<J: Job>(&self, queue: &str) -> Vec<J> {
        let queue = QueueName::new(queue).unwrap_or_else(|error| panic!("{error}"));
        let mut stored = self.stored();
        stored.retain(|job| job.queue == queue);
        decode(&stored)
    }

    /// Asserts that there is a live job of this type for which `is_meant` returns true.
    ///
    /// # Panics
    /// Panics if there is none; the message lists all live jobs. Also in the cases of
    /// [`enqueued`](TestQueue::enqueued).
    #[track_caller]
    pub fn assert_enqueued<J: Job>(&self, is_meant: impl Fn(&J) -> bool) {
        any::assert_among(&self.stored(), is_meant);
    }

    /// Runs all due jobs of all queues one at a time, including the jobs that they enqueue, until
    /// none is left. Jobs that are due later stay; see [`advance`](TestQueue::advance). Uses the
    /// handlers of the derived job types.
    ///
    /// # Errors
    /// See [`WorkerBuilder::build`] and [`Worker::drain`]. A failed job is not an error: it is
    /// retried or dead-lettered.
    pub async fn drain(&self) -> Result<Report> {
        self.queue.drain().await
    }

    /// Like [`drain`](TestQueue::drain), with your own worker: its state, layers, job types and
    /// concurrency, and the queues that are set on it or declared on its job types.
    ///
    /// # Errors
    /// See [`drain`](TestQueue::drain).
    pub async fn drain_with(&self, worker: WorkerBuilder) -> Result<Report> {
        worker.build_for_test()?.drain().await
    }

    /// Returns a worker builder for this queue, to configure and pass to
    /// [`drain_with`](TestQueue::drain_with) or to run.
    pub fn worker(&self) -> WorkerBuilder {
        Worker::builder(&self.queue)
    }

    /// Returns the last error of each job that will be retried, the oldest job first. The errors of
    /// other failed jobs are in their [dead letters](TestQueue::dead_letters).
    ///
    /// # Panics
    /// Panics if the queue is closed.
    #[must_use]
    #[track_caller]
    pub fn errors(&self) -> Vec<String> {
        any::errors(self.stored())
    }

    /// Returns the dead letters of all queues, the oldest job first.
    ///
    /// # Panics
    /// Panics if the queue is closed.
    #[must_use]
    #[track_caller]
    pub fn dead_letters(&self) -> Vec<DeadLetterInfo> {
        at_once(any::dead_letters(&self.queue))
    }

    #[track_caller]
    fn stored(&self) -> Vec<Stored> {
        at_once(any::stored(&self.queue))
    }
}

#[track_caller]
fn at_once<T>(read: impl Future<Output = Result<T>>) -> T {
    let Some(result) = tokio::task::unconstrained(read).now_or_never() else {
        unreachable!("a read in memory never waits");
    };
    any::read(result)
}

impl Default for TestQueue {
    fn default() -> Self {
        Self::new()
    }
}
