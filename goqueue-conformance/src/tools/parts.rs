//! The jobs of batches and workflows.

use std::{future::pending, sync::Arc, time::Duration};

use goqueue_core::{
    BatchState, BatchStatus, Error, Handler, Job, JobContext, JobError, JobResult, Queue, Result,
    RetryPolicy, WorkerBuilder, driver::Driver,
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{Bench, QUEUE, TestWorker};
use crate::{check::promise, harness::Harness};

/// The queues for workflows, besides the usual one.
pub(crate) const OTHER_QUEUES: [&str; 2] = ["left", "right"];

#[derive(Serialize, Deserialize)]
pub(crate) enum Part {
    /// Notes its tag.
    Note(String),
    /// Notes its tag and how many members have succeeded.
    Callback(String),
    /// Adds three members, down to this depth.
    Tree(u8),
    /// Is dead until the note `fixed` exists.
    Broken,
    Discard,
    Hang,
    /// Outputs and notes the sum of a number and the outputs of other jobs.
    Sum {
        own: u64,
        of: Vec<String>,
        fails_once: bool,
    },
    /// Has three steps, and hangs after the second until the note `fixed` exists.
    Steps,
}

impl Job for Part {
    const NAME: &'static str = "conformance.part";
    const QUEUE: &'static str = QUEUE;
}

impl Handler for Part {
    async fn handle(self, cx: JobContext) -> JobResult {
        let notes = cx.state::<Notes>()?;
        match self {
            Self::Note(tag) => notes.add(tag),
            Self::Callback(tag) => {
                notes.add(format!("{tag} {}", cx.batch()?.status().await?.succeeded));
            }
            Self::Tree(depth) => {
                if depth > 0 {
                    cx.batch()?
                        .enqueue_all([depth - 1; 3].map(Self::Tree))
                        .await?;
                }
                notes.add("tree");
            }
            Self::Broken if notes.count("fixed") > 0 => notes.add("healed"),
            Self::Broken => return Err(JobError::permanent("broken")),
            Self::Discard => return Err(JobError::discard("unwanted")),
            Self::Hang => {
                notes.add(format!("hangs {}", cx.id()));
                pending::<()>().await;
            }
            Self::Sum {
                fails_once: true, ..
            } if cx.attempt() == 1 => return Err("once".into()),
            Self::Sum { mut own, of, .. } => {
                for name in of {
                    own += cx.output_of::<u64>(&name).await?;
                }
                notes.add(format!("sum {own}"));
                cx.output(&own)?;
            }
            Self::Steps => {
                let mut attempts = Vec::new();
                for name in ["one", "two", "three"] {
                    if name == "three" && notes.count("fixed") == 0 {
                        notes.add("hangs");
                        pending::<()>().await;
                    }

                    let step = || async {
                        notes.add(name);
                        Ok::<_, JobError>(cx.attempt())
                    };
                    attempts.push(cx.step(name, step).await?);
                }
                notes.add(format!("{attempts:?}"));
            }
        }

        Ok(())
    }
}

/// What the handlers have noted.
#[derive(Clone, Default)]
pub(crate) struct Notes(Arc<Mutex<Vec<String>>>);

impl Notes {
    pub(crate) fn add(&self, note: impl Into<String>) {
        self.0.lock().push(note.into());
    }

    pub(crate) fn count(&self, note: &str) -> usize {
        self.0.lock().iter().filter(|one| *one == note).count()
    }

    pub(crate) fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

/// A bench with a state store: the backend's own store, or a separate store as with `state.url`.
pub(crate) struct Parts<'h> {
    pub(crate) b: Bench<'h>,
    pub(crate) queue: Queue,
    pub(crate) notes: Notes,
    /// The driver that provides the state store if the backend has none.
    lender: Option<Arc<dyn Driver>>,
}

impl<'h> Parts<'h> {
    pub(crate) async fn new(harness: &'h dyn Harness) -> Self {
        let b = Bench::new(harness).await;
        let mut parts = Self {
            queue: b.queue(),
            b,
            notes: Notes::default(),
            lender: None,
        };

        if parts.queue.state_store().is_none() {
            let refused = parts
                .queue
                .batch("batch")
                .enqueue_all([Part::Discard])
                .await;
            promise!(matches!(refused, Err(Error::Unsupported { .. })), "a batch is refused without a state store"; "{refused:?}");

            parts.lender = Some(Arc::new(MemoryDriver::new()));
            parts.queue = parts.queue_on(Arc::clone(&parts.b.driver));
        }

        parts
    }

    /// Returns the backend with the state store.
    pub(crate) fn store(&self) -> Arc<dyn Driver> {
        Arc::clone(self.lender.as_ref().unwrap_or(&self.b.driver))
    }

    fn queue_on(&self, driver: Arc<dyn Driver>) -> Queue {
        let queue = self.b.queue_on(driver);
        match &self.lender {
            Some(lender) => queue.with_state(Arc::clone(lender)),
            None => queue,
        }
    }

    /// Returns the full size of a case on the plain memory driver, and the small one on others.
    pub(crate) fn size(&self, full: u64, small: u64) -> u64 {
        if self.b.driver.downcast_ref::<MemoryDriver>().is_some() {
            full
        } else {
            small
        }
    }

    pub(crate) fn worker(&self) -> TestWorker {
        self.worker_on(Arc::clone(&self.b.driver), |w| w)
    }

    pub(crate) fn worker_on(
        &self,
        driver: Arc<dyn Driver>,
        set: impl FnOnce(WorkerBuilder) -> WorkerBuilder,
    ) -> TestWorker {
        TestWorker::start(
            &self.queue_on(driver),
            &self.b.records,
            self.b.timing,
            |w| {
                let retry = RetryPolicy::constant(Duration::from_millis(10));
                set(w
                    .register::<Part>()
                    .state(self.notes.clone())
                    .queue(QUEUE, 1)
                    .concurrency(20)
                    .retry(retry))
            },
        )
    }

    pub(crate) async fn until_noted(&self, note: &str) {
        self.b
            .until(&format!("a job notes `{note}`"), async || {
                self.notes.count(note) > 0
            })
            .await;
    }
}

/// Checks the state, and the numbers of succeeded, dead, cancelled and skipped jobs.
pub(crate) fn ends_as(status: &Result<BatchStatus>, state: BatchState, counts: [u64; 4]) {
    promise!(
        matches!(status, Ok(s) if (s.state, s.pending) == (state, 0) && [s.succeeded, s.dead, s.cancelled, s.skipped] == counts),
        "it ends as {state}, with {counts:?} succeeded, dead, cancelled and skipped jobs"; "{status:?}"
    );
}
