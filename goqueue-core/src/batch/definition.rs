//! A batch or workflow before it is stored.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tracing::Span;

use super::{
    BatchId,
    documents::document,
    graph::Graph,
    head::{CALLBACKS, Head, Kind},
    ledger::{Ledger, MAX_RANDOM, insert, random},
    marks::{Mark, Marks},
};
use crate::{
    driver::RecordWrite,
    error::{Error, Result},
    job::{
        Envelope, check_key,
        membership::{JobCopy, Membership, Role},
    },
    queue::{Enqueue, Queue},
    state::now,
    telemetry::span,
};

/// The default of both the deadline and the time for which records are kept.
const TWO_WEEKS: Duration = Duration::from_secs(14 * 24 * 3600);
const LONGEST: Duration = Duration::from_secs(1_000 * 24 * 3600);

/// What the builders of batches and workflows have in common.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) queue: Queue,
    pub(crate) id: BatchId,
    kind: Kind,
    name: String,
    pub(crate) deadline: Duration,
    pub(crate) keep: Duration,
    pub(crate) callbacks: Box<[Option<Enqueue>; CALLBACKS]>,
}

/// The setters of a builder with a field `options`.
macro_rules! option_setters {
    () => {
        /// Sets the job to enqueue when all jobs have succeeded.
        pub fn on_success(self, job: impl IntoEnqueue) -> Self {
            self.callback($crate::batch::head::ON_SUCCESS, job)
        }

        /// Sets the job to enqueue at the first end, of any kind.
        pub fn on_end(self, job: impl IntoEnqueue) -> Self {
            self.callback($crate::batch::head::ON_END, job)
        }

        /// Sets the job to enqueue when the first job is dead.
        pub fn on_first_failure(self, job: impl IntoEnqueue) -> Self {
            self.callback($crate::batch::head::ON_FIRST_FAILURE, job)
        }

        fn callback(mut self, at: usize, job: impl IntoEnqueue) -> Self {
            self.options.callbacks[at] = Some(job.into_enqueue(&self.options.queue));
            self
        }

        /// Sets how long to wait without any job ending or being added, before `on_end` runs nevertheless. The default is
        /// 14 days.
        pub fn deadline(mut self, without_progress: std::time::Duration) -> Self {
            self.options.deadline = without_progress;
            self
        }

        /// Sets how long the status is kept after the end, and a retried dead letter still counts. The default is 14 days.
        pub fn keep(mut self, after_end: std::time::Duration) -> Self {
            self.options.keep = after_end;
            self
        }
    };
}
pub(crate) use option_setters;

impl Options {
    pub(crate) fn new(queue: &Queue, kind: Kind, name: String) -> Self {
        Self {
            queue: queue.clone(),
            id: BatchId(crate::system::ordered_uuid()),
            kind,
            name,
            deadline: TWO_WEEKS,
            keep: TWO_WEEKS,
            callbacks: Box::default(),
        }
    }

    /// Returns the span in which the hooks see all jobs, so that these belong to one trace.
    pub(crate) fn span(&self) -> Span {
        match self.kind {
            Kind::Batch => {
                tracing::info_span!(span::BATCH, batch.id = %self.id, batch.name = self.name)
            }
            Kind::Workflow => {
                tracing::info_span!(span::WORKFLOW, workflow.id = %self.id, workflow.name = self.name)
            }
        }
    }

    pub(crate) fn define(self) -> Result<(Ledger, Definition)> {
        let ledger = Ledger::new(&self.queue, self.id);
        ledger.store()?;
        check_key("name of a batch or workflow", &self.name)?;
        let head = Head {
            kind: self.kind,
            name: self.name,
            deadline: millis("deadline", self.deadline)?,
            keep: millis("keep", self.keep)?,
            ..Head::default()
        };
        let mut definition = Definition::new(head);
        for (at, job) in self.callbacks.into_iter().enumerate() {
            definition.dependents[at] = job
                .map(|job| StoredJob::new(&ledger, Role::Dependent(at), job))
                .transpose()?;
        }
        Ok((ledger, definition))
    }
}

fn millis(setting: &'static str, given: Duration) -> Result<u64> {
    if (Duration::from_millis(1)..=LONGEST).contains(&given) {
        return Ok(given.as_millis() as u64);
    }
    Err(Error::InvalidSetting {
        setting,
        given: format!("{given:?}"),
        allowed: "1ms to 1000 days",
    })
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Definition {
    pub(crate) head: Head,
    pub(crate) graph: Option<Graph>,
    pub(crate) dependents: Vec<Option<StoredJob>>,
}

impl Definition {
    pub(super) fn new(head: Head) -> Self {
        Self {
            head,
            graph: None,
            dependents: (0..CALLBACKS).map(|_| None).collect(),
        }
    }
}

/// A valid job that a worker pushes later.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredJob {
    pub(crate) envelope: Envelope,
    /// In milliseconds.
    delay: u64,
    /// Whether the delay counts from the definition, not from the push.
    has_fixed_time: bool,
}

impl StoredJob {
    pub(crate) fn new(ledger: &Ledger, role: Role, job: Enqueue) -> Result<Self> {
        let key = match role {
            Role::Dependent(at) => format!("d{at}"),
            Role::Member(number) => format!("m{number}"),
            Role::Start => "start".into(),
        };
        // The longest token, so that the job does not grow after its size was checked.
        let copy = Some(JobCopy {
            key,
            token: MAX_RANDOM,
        });
        let has_fixed_time = job.has_fixed_time();
        let job = job
            .prepare_as(
                &ledger.queue,
                Membership {
                    id: ledger.id,
                    role,
                    copy,
                },
            )?
            .job;
        let envelope = serde_json::from_slice(&job.body).map_err(|source| Error::Record {
            record: format!("job {}", job.id),
            source,
        })?;
        let delay = job
            .delay
            .as_nanos()
            .div_ceil(1_000_000)
            .try_into()
            .unwrap_or(u64::MAX);
        Ok(Self {
            envelope,
            delay,
            has_fixed_time,
        })
    }
}

/// The record by which a batch is listed.
#[derive(Serialize, Deserialize)]
pub(super) struct Listed {
    pub(super) id: BatchId,
}

impl Ledger {
    /// Stores the records of a new batch. Repeating it changes nothing.
    pub(super) async fn create(&self, definition: Definition) -> Result<()> {
        let Definition {
            mut head,
            graph,
            dependents,
        } = definition;
        let now = self.now().await?;
        (head.created_at, head.changed_at) = (now, now);
        let mark = |job: &Option<_>| {
            if job.is_some() {
                Mark::Unset
            } else {
                Mark::Void
            }
        };
        head.dependents = Marks(dependents.iter().map(mark).collect());
        // The timer first, which deletes the rest if this caller is lost. The head last, which refers to the rest.
        self.start_timer(&head).await?;
        let listed = insert(self.index_key(head.kind), &Listed { id: self.id });
        let mut writes = vec![RecordWrite {
            expires_in: None,
            ..listed
        }];
        writes.extend(
            graph
                .iter()
                .flat_map(|graph| document(&self.graph_key(), graph)),
        );
        for (at, job) in dependents.into_iter().enumerate() {
            writes.extend(job.iter().flat_map(|job| document(&self.job_key(at), job)));
        }
        self.write(&writes).await?;
        self.write(&[insert(self.head_key(), &head)])
            .await
            .map(drop)
    }

    /// Creates the batch, awaits `fill`, and lets the batch end. Cancels it after an error, or if this future is dropped.
    pub(crate) async fn launch(
        &self,
        definition: Definition,
        fill: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let mut guard = CancelOnDrop(Some(self));
        let launch = async {
            let is_sealed = definition.head.is_sealed;
            self.create(definition).await?;
            fill.await?;
            if !is_sealed {
                self.seal().await?;
            }
            self.advance(false, |_| {}).await.map(drop)
        };
        let launched = launch.await;
        let is_handled = match &launched {
            Ok(()) => true,
            // The caller does not wait for a backend that is away.
            Err(error) => !error.is_transient() && self.cancel().await.is_ok(),
        };
        guard.0.take_if(|_| is_handled);
        launched
    }

    /// A write of its own, before the pages are read: the last member either sees it or is seen.
    pub(super) async fn seal(&self) -> Result<()> {
        self.change_head(|head| head.is_sealed = true)
            .await
            .map(drop)
    }

    /// Pushes a new copy of each job, and returns whether it is queued or void.
    pub(super) async fn push_stored(&self, jobs: Vec<StoredJob>) -> Result<Vec<Mark>> {
        let (mut ids, mut prepared) = (Vec::new(), Vec::new());
        for StoredJob {
            mut envelope,
            mut delay,
            has_fixed_time,
        } in jobs
        {
            let defined_at = std::mem::replace(&mut envelope.enqueued_at, now());
            if has_fixed_time {
                // One more, since both times are rounded.
                delay = delay
                    .saturating_add(defined_at + 1)
                    .saturating_sub(envelope.enqueued_at);
            }
            if let Some(copy) = envelope
                .batch
                .as_mut()
                .and_then(|batch| batch.copy.as_mut())
            {
                copy.token = random();
            }
            ids.push(envelope.id);
            prepared.push(
                self.queue
                    .prepare_again(envelope, Duration::from_millis(delay))?,
            );
        }
        let pushed = self.queue.push_all(prepared).await?.into_iter().zip(ids);
        // An earlier copy may hold the unique key.
        Ok(pushed
            .map(|(pushed, id)| {
                if pushed.id() == id {
                    Mark::Queued
                } else {
                    Mark::Void
                }
            })
            .collect())
    }
}

struct CancelOnDrop<'a>(Option<&'a Ledger>);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let (Some(ledger), Ok(runtime)) = (self.0, Handle::try_current()) {
            let ledger = ledger.other(ledger.id);
            runtime.spawn(async move {
                if let Err(error) = ledger.cancel().await {
                    tracing::warn!(%error, batch = %ledger.id, "failed to cancel an incomplete batch or workflow");
                }
            });
        }
    }
}
