//! The store of finished jobs.

use async_trait::async_trait;
use bytes::Bytes;

use crate::{error::Result, job::JobId};

/// Keeps the runs of jobs, apart from the queues. A run is added once and never changed.
///
/// The runtime puts a job together from its runs, applies further filters, and ignores a run that
/// was added twice.
#[async_trait]
pub trait FinishedStore: Send + Sync {
    /// Stores up to 500 runs in order. Gives each the next [`seq`](RunPosition::seq), and ignores
    /// the value that the run came with.
    ///
    /// # Errors
    /// If the backend cannot be reached. The same applies to all methods of this trait.
    async fn add_runs(&self, runs: &[StoredRun]) -> Result<()>;

    /// Returns up to `limit` runs before a position, the latest first: all, or those with this
    /// value in a field. The cost must not depend on the number of other runs. The outcome
    /// `succeeded` is never asked for, so it needs no index.
    async fn list_runs(
        &self,
        with: Option<(RunField, &str)>,
        before: RunPosition,
        limit: usize,
    ) -> Result<Vec<RunHead>>;

    /// Returns the last `most` runs that were added for each of up to 100 different jobs, in any
    /// order.
    async fn read_runs(&self, jobs: &[JobId], most: usize) -> Result<Vec<StoredRun>>;

    /// Returns up to `limit` of the oldest runs that ended before a time, and up to `limit` of the
    /// first runs whose `seq` is at least `keep` below the highest. A run may be among both.
    async fn old_runs(
        &self,
        ended_before: u64,
        keep: u64,
        limit: usize,
    ) -> Result<Vec<RunPosition>>;

    /// Deletes up to 1,000 different runs. Returns how many of them there were.
    async fn delete_runs(&self, runs: &[RunPosition]) -> Result<u64>;
}

/// What runs are listed by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RunField {
    /// One of the tags.
    Tag,
    /// The name of the job.
    Name,
    /// The queue.
    Queue,
    /// The outcome.
    Outcome,
}

impl RunField {
    /// Returns the name of the field.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tag => "tag",
            Self::Name => "name",
            Self::Queue => "queue",
            Self::Outcome => "outcome",
        }
    }
}

/// The place of a run in all listings, which are sorted by both fields. Each is below 2^47.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct RunPosition {
    /// When the run ended, in milliseconds since the Unix epoch.
    pub ended_at: u64,
    /// Counts the runs in the order in which they were added.
    pub seq: u64,
}

impl RunPosition {
    /// The largest value of each field.
    pub(crate) const MAX: u64 = (1 << 47) - 1;

    /// Creates a position.
    #[must_use]
    pub fn new(ended_at: u64, seq: u64) -> Self {
        Self { ended_at, seq }
    }
}

/// A run in a listing. No text has a control character, or more than 128 bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunHead {
    /// The position.
    pub position: RunPosition,
    /// The id of the job.
    pub id: JobId,
    /// The name of the job. Empty if the job could not be decoded.
    pub name: String,
    /// The queue.
    pub queue: String,
    /// The outcome, as [`JobOutcome::as_str`](crate::JobOutcome::as_str) returns it.
    pub outcome: String,
}

impl RunHead {
    /// Creates a head.
    #[must_use]
    pub fn new(
        position: RunPosition,
        id: JobId,
        name: String,
        queue: String,
        outcome: String,
    ) -> Self {
        Self {
            position,
            id,
            name,
            queue,
            outcome,
        }
    }
}

/// A whole run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredRun {
    /// What listings return.
    pub head: RunHead,
    /// Up to 8 different tags.
    pub tags: Vec<String>,
    /// A JSON object without the character NUL: the attempt, its worker, error and log.
    pub details: String,
    /// The payload or its beginning, if the run has ended its job.
    pub payload: Option<Bytes>,
    /// The output of the handler.
    pub output: Option<Bytes>,
}

impl StoredRun {
    /// Creates a run without payload and output.
    #[must_use]
    pub fn new(head: RunHead, tags: Vec<String>, details: String) -> Self {
        Self {
            head,
            tags,
            details,
            payload: None,
            output: None,
        }
    }

    /// Returns about how many bytes the run has.
    #[must_use]
    pub fn size(&self) -> usize {
        let values = [&self.payload, &self.output].into_iter().flatten();
        let texts = [&self.details, &self.head.name]
            .into_iter()
            .chain(&self.tags);

        128 + values
            .map(Bytes::len)
            .chain(texts.map(String::len))
            .sum::<usize>()
    }

    /// Returns the fields and values under which the run is listed.
    pub fn fields(&self) -> impl Iterator<Item = (RunField, &str)> {
        let head = &self.head;
        let outcome = (head.outcome != "succeeded").then_some((RunField::Outcome, &*head.outcome));
        let tags = self.tags.iter().map(|tag| (RunField::Tag, &**tag));

        [
            (RunField::Name, &*head.name),
            (RunField::Queue, &*head.queue),
        ]
        .into_iter()
        .chain(outcome)
        .chain(tags)
    }
}
