//! A batch or workflow before it is stored.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};
use tracing::Span;

use super::keys;
use crate::{
    batch::{
        BatchId,
        records::{
            documents::document,
            graph::Graph,
            head::{CALLBACKS, Head, Kind},
            ledger::Ledger,
            marks::{Mark, Marks},
            runs,
            shape::Shape,
        },
    },
    driver::RecordKey,
    error::{Error, Result, capability},
    job::{
        Envelope, check_key, checked_tags,
        membership::{JobCopy, Membership, Role},
    },
    queue::{Enqueue, Queue},
    store::Write,
    system::MAX_RANDOM,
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
    pub(crate) key: Option<String>,
    pub(crate) tags: Vec<String>,
    pub(crate) deadline: Duration,
    pub(crate) keep: Duration,
    pub(crate) callbacks: Box<[Option<Enqueue>; CALLBACKS]>,
}

/// The setters of a builder with a field `options`.
macro_rules! option_setters {
    () => {
        /// Sets a key that makes it safe to repeat the call, after any error or crash. While a
        /// batch with this key is kept, the call returns that one, and first completes it if it is
        /// incomplete. Its name, callbacks and settings stay, and so do the jobs of a workflow.
        /// Concurrent calls all get the same batch. Members count as the same if their name, queue
        /// and payload are, in any order. Nothing is added to a batch that is complete, has ended
        /// or is cancelled. Batches and workflows have separate keys, of 1 to 256 bytes without
        /// control characters.
        pub fn key(mut self, key: impl Into<String>) -> Self {
            self.options.key = Some(key.into());
            self
        }

        /// Adds a tag, such as `order:4711`. All jobs and callbacks inherit it, also those that are
        /// added later.
        pub fn tag(mut self, tag: impl std::fmt::Display) -> Self {
            self.options.tags.push(tag.to_string());
            self
        }

        /// Sets the job to enqueue when all jobs have succeeded.
        pub fn on_success(self, job: impl IntoEnqueue) -> Self {
            self.callback($crate::batch::records::head::ON_SUCCESS, job)
        }

        /// Sets the job to enqueue at the first end, of any kind.
        pub fn on_end(self, job: impl IntoEnqueue) -> Self {
            self.callback($crate::batch::records::head::ON_END, job)
        }

        /// Sets the job to enqueue when the first job is dead.
        pub fn on_first_failure(self, job: impl IntoEnqueue) -> Self {
            self.callback($crate::batch::records::head::ON_FIRST_FAILURE, job)
        }

        fn callback(mut self, at: usize, job: impl IntoEnqueue) -> Self {
            self.options.callbacks[at] = Some(job.into_enqueue(&self.options.queue));
            self
        }

        /// Sets how long to wait without any job ending or being added, before `on_end` runs
        /// nevertheless. The default is 14 days. Planned waits do not count: delays, snoozes, retry
        /// delays and pauses.
        pub fn deadline(mut self, without_progress: std::time::Duration) -> Self {
            self.options.deadline = without_progress;
            self
        }

        /// Sets how long the status is kept after the end, and a workflow can be rerun. The default is
        /// 14 days. With dead letters, it is at least as long as those are kept.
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
            key: None,
            tags: Vec::new(),
            deadline: TWO_WEEKS,
            keep: TWO_WEEKS,
            callbacks: Box::default(),
        }
    }

    /// Gives the batch its final id. `is_packed` if it is created by a
    /// [`BatchStart`](crate::batch::BatchStart).
    pub(crate) fn finish(mut self, is_packed: bool) -> Self {
        self.id = self.id.marked(self.kind, is_packed);
        self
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
        let clock = self.queue.store(capability::BATCHES)?.clock();
        let ledger = Ledger::with_clock(&self.queue, self.id, clock);

        check_key("name of a batch or workflow", &self.name)?;
        self.key.as_deref().map(keys::check).transpose()?;

        let labels = self
            .key
            .as_ref()
            .map(|_| self.queue.codecs().labels())
            .transpose();
        let hashed_with = labels.map_err(|source| Error::Codec {
            action: format!("encode the jobs of `{}`", self.name),
            source,
        })?;

        let head = Head {
            hashed_with: hashed_with.unwrap_or_default(),
            key: self.key,
            tags: checked_tags(self.tags)?,
            queues: Some(BTreeSet::new()),
            kind: self.kind,
            name: self.name,
            deadline: millis("deadline", self.deadline)?,
            keep: millis("keep", self.keep)?,
            ..Head::default()
        };

        let mut definition = Definition::new(head);
        for (at, job) in self.callbacks.into_iter().enumerate() {
            definition.dependents[at] = job
                .map(|job| job.inheriting(&definition.head.tags))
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
    /// Fails if the backend is too full for the records and the dependents.
    pub(crate) async fn check_room(&self, queue: &Queue) -> Result<()> {
        // An estimate of the records that every batch has.
        const HEAD_SIZE: usize = 1024;

        let jobs = || self.dependents.iter().flatten().map(|job| &job.envelope);
        let mut queues = Vec::from_iter(jobs().map(|job| job.queue.clone()));
        queues.sort_unstable();
        queues.dedup();

        let size = || HEAD_SIZE + jobs().map(|job| job.encode().len()).sum::<usize>();
        queue.admit_batch(&queues, size).await
    }

    /// Notes the dependents in the head, none of them released.
    pub(crate) fn declare_dependents(&mut self) {
        let mark = |job: &Option<_>| match job {
            Some(_) => Mark::Unset,
            None => Mark::Void,
        };

        self.head.dependents = Marks(self.dependents.iter().map(mark).collect());
        self.head.shape = self
            .graph
            .as_ref()
            .map(Shape::of)
            .filter(Shape::fits_in_head);
    }

    pub(crate) fn new(head: Head) -> Self {
        Self {
            head,
            graph: None,
            dependents: (0..CALLBACKS).map(|_| None).collect(),
        }
    }
}

/// A valid job that a worker pushes later. This is a stored format.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredJob {
    pub(crate) envelope: Envelope,
    /// In milliseconds.
    pub(crate) delay: u64,
    /// Whether the delay counts from the definition, not from the push.
    pub(crate) has_fixed_time: bool,
}

impl StoredJob {
    pub(crate) fn new(ledger: &Ledger, role: Role, mut job: Enqueue) -> Result<Self> {
        let key = match role {
            Role::Dependent(at) => runs::copy_key(at, 0),
            Role::Member(number) => format!("m{number}"),
            Role::Start => "start".into(),
        };
        // The longest token, so that the job does not grow after its size was checked.
        let copy = Some(JobCopy {
            key,
            token: MAX_RANDOM,
        });

        job.over.is_deferred = true;
        let has_fixed_time = job.has_fixed_time();
        let membership = Membership {
            copy,
            declared_at: Some(ledger.queue.now_millis()),
            ..Membership::new(ledger.id, role)
        };
        let job = job.prepare_as(&ledger.queue, membership)?.job;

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

    /// Returns the writes that store it as a dependent. Only the first part has the tags: a search finds
    /// the job by that part, which says how many others there are.
    pub(crate) fn writes(&self, key: &RecordKey) -> impl Iterator<Item = Write> + use<> {
        let mut parts = document(key, self).into_iter();
        let first = parts.next().map(|first| first.tagged(&self.envelope.tags));
        first.into_iter().chain(parts)
    }
}

/// The record by which a batch is listed.
#[derive(Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) id: BatchId,
}
