//! The columns of the table: the kinds of job, with their options and handlers.

use std::{collections::BTreeMap, sync::Arc};

use goqueue_core::{BatchId, Job, JobContext, JobId, JobResult, Queue, Result, queue::Enqueue};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::tools::{FAR, parts::Notes};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Kind {
    /// A worker has reserved the job, and has not started it. The case holds the lease, since a
    /// worker would soon release the job.
    ReservedAhead,
    /// Like `ReservedAhead`, and a later call with `replace` has taken its key.
    Replaced,
    /// The job has run, and waits for a signal.
    InStep,
    /// Like `InStep`, with `unique_until_started`, so the job has given up its key.
    Started,
    Plain,
    Unique,
    UniqueFor,
    UntilStarted,
    Debounced,
    /// An extra job of `unique_until_started`, as an overlapping transaction stores it.
    Extra,
    Ordered,
    Grouped,
    /// The job was enqueued in another queue.
    Moved,
    /// The job was added by a job of a workflow.
    FanOut,
}

impl Kind {
    pub(super) const RESERVED: [Self; 2] = [Self::ReservedAhead, Self::Replaced];
    pub(super) const SUSPENDED: [Self; 2] = [Self::InStep, Self::Started];
    pub(super) const NEW: [Self; 10] = [
        Self::Plain,
        Self::Unique,
        Self::UniqueFor,
        Self::UntilStarted,
        Self::Debounced,
        Self::Extra,
        Self::Ordered,
        Self::Grouped,
        Self::Moved,
        Self::FanOut,
    ];

    /// Returns the option of this kind that `cancel_in` refuses.
    pub(super) fn option_outside_transactions(self) -> Option<&'static str> {
        match self {
            Self::Ordered => Some("ordering key"),
            Self::Grouped => Some("group"),
            _ => self.option_outside_batches(),
        }
    }

    /// Returns the option of this kind that batches and workflows refuse.
    pub(super) fn option_outside_batches(self) -> Option<&'static str> {
        match self {
            Self::Replaced | Self::Debounced => Some("replace"),
            Self::Started | Self::UntilStarted | Self::Extra => Some("unique_until_started"),
            _ => None,
        }
    }
}

/// The job that a cell of the table ends. Its handler must never finish.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Subject {
    pub(super) kind: Kind,
    pub(super) queue: String,
    pub(super) tag: String,
    /// Its unique key, ordering key, group and signal, as far as it has them.
    pub(super) key: String,
    pub(super) is_unique: bool,
}

impl Job for Subject {
    const NAME: &'static str = "conformance.path.subject";
}

impl Subject {
    pub(super) fn enqueue(&self, queue: &Queue) -> Enqueue {
        let job = self.with_keys(queue.enqueue(self.clone()));
        let job = job.tag(&self.tag).tracked(FAR);
        match self.kind {
            Kind::UniqueFor | Kind::ReservedAhead if self.is_unique => job.unique_for(FAR),
            Kind::Debounced | Kind::Replaced => job.replace(),
            _ => job,
        }
    }

    /// Returns a job that can only run if the keys of this one are free.
    pub(super) fn follower(&self, queue: &Queue) -> Enqueue {
        self.with_keys(queue.enqueue(Note(self.followed())))
    }

    /// Returns a job that replaces this one.
    pub(super) fn successor(&self, queue: &Queue) -> Enqueue {
        let job = queue.enqueue(Note(String::new())).queue(&self.queue);
        let job = job.unique_key(&self.key).replace();
        match self.kind {
            Kind::Ordered => job.ordering_key(&self.key),
            _ => job,
        }
    }

    fn with_keys(&self, job: Enqueue) -> Enqueue {
        let mut job = job.queue(&self.queue);
        if self.is_unique {
            job = job.unique_key(&self.key);
        }

        match self.kind {
            Kind::Started | Kind::UntilStarted | Kind::Extra => job.unique_until_started(),
            Kind::Ordered => job.ordering_key(&self.key),
            Kind::Grouped => job.group(&self.key).group_concurrency(1),
            _ => job,
        }
    }

    /// Returns the note of its handler.
    pub(super) fn ran(&self) -> String {
        format!("{} ran", self.key)
    }

    /// Returns the note of its follower.
    pub(super) fn followed(&self) -> String {
        format!("{} was followed", self.key)
    }

    pub(super) async fn run(self, cx: JobContext) -> JobResult {
        if Kind::SUSPENDED.contains(&self.kind) {
            cx.wait_for::<()>(self.key.as_str(), FAR).await?;
        }

        cx.state::<Notes>()?.add(self.ran());
        Ok(())
    }
}

/// A job that notes its text.
#[derive(Serialize, Deserialize)]
pub(super) struct Note(String);

impl Job for Note {
    const NAME: &'static str = "conformance.path.note";
}

impl Note {
    pub(super) async fn run(self, cx: JobContext) -> JobResult {
        cx.state::<Notes>()?.add(self.0);
        Ok(())
    }
}

/// A job that adds a subject to its batch.
#[derive(Serialize, Deserialize)]
pub(super) struct Adder(pub(super) Subject);

/// The id of each subject that was added, with that of its batch.
pub(super) type Added = Arc<Mutex<BTreeMap<Kind, Result<(JobId, BatchId)>>>>;

impl Job for Adder {
    const NAME: &'static str = "conformance.path.adder";
}

impl Adder {
    pub(super) async fn run(self, cx: JobContext) -> JobResult {
        let batch = cx.batch()?;
        let added = batch.enqueue(self.0.enqueue(cx.queue_handle())).await;

        let ids = added.map(|added| (added.id(), batch.id()));
        cx.state::<Added>()?.lock().insert(self.0.kind, ids);
        Ok(())
    }
}
