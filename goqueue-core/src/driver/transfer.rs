//! The calls that move jobs to another backend, queue or priority.

use std::collections::BTreeMap;

use async_trait::async_trait;

use super::{NewJob, PushOutcome};
use crate::{
    dead_letter::DeadLetters,
    error::{Error, Result},
    job::{JobId, Priority, QueueName},
};

/// What a [`Mover`](crate::mover::Mover) needs besides [`push`](super::Driver::push) and
/// [`Inspect`](super::Inspect).
#[async_trait]
pub trait Transfer: Send + Sync {
    /// Starts a pass over the jobs of a queue. May return `None` if there are none.
    ///
    /// # Errors
    /// If the backend cannot be reached.
    async fn export(&self, queue: &QueueName) -> Result<Option<Box<dyn Export>>>;

    /// Like [`push`](super::Driver::push), for jobs of one queue. Those in `attempts` are stored
    /// with their earlier deliveries, in the same step.
    ///
    /// # Errors
    /// As for `push`.
    async fn import(&self, jobs: &[NewJob], attempts: &AttemptsById) -> Result<Vec<PushOutcome>>;

    /// Returns a sink that stores dead letters in this backend.
    fn sink(&self) -> Box<dyn DeadLetters>;

    /// Moves all of these jobs to the end of another queue in one atomic step, or none. Returns
    /// whether it has moved them.
    ///
    /// A job keeps its due time, its attempts, its last error and the keys that it holds, with the
    /// hold of its unique key. The jobs of an ordering key keep their order. The body is
    /// [renamed](MovedJob::renamed). It returns false in each of these cases:
    ///
    /// - A job is missing, running or [pinned](super::Feature::Pins), or cannot be renamed.
    /// - The unique key of a job is taken in the target.
    /// - The source has a further job with one of their ordering keys.
    ///
    /// # Errors
    /// If the backend cannot be reached. A driver that cannot move jobs returns
    /// [`Error::Unsupported`], also for an empty list. The default does so.
    async fn move_jobs(&self, from: &QueueName, to: &QueueName, jobs: &[MovedJob]) -> Result<bool> {
        let _ = (from, to, jobs);
        Err(Error::Unsupported {
            driver: std::any::type_name::<Self>(),
            capability: "moving jobs to another queue",
        })
    }

    /// Gives the waiting jobs among `ids` [another priority](crate::job::Route::with_priority), and
    /// returns how many have changed. A job keeps its due time, and its place among the jobs of its
    /// ordering key or its group.
    ///
    /// # Errors
    /// If the backend cannot be reached. The default returns [`Error::Unsupported`].
    async fn set_priority(
        &self,
        queue: &QueueName,
        ids: &[JobId],
        priority: Priority,
    ) -> Result<u64> {
        let _ = (queue, ids, priority);
        Err(Error::Unsupported {
            driver: std::any::type_name::<Self>(),
            capability: "changing the priority of jobs",
        })
    }

    /// Puts jobs that have just become ready with this priority before all other ready jobs with
    /// it. They keep their order. Ignores the other jobs among `ids`.
    ///
    /// This lets the first jobs of a packed workflow take the turn that the packed job has waited
    /// for. Nothing else depends on it, so a driver may miss jobs, and the default does nothing.
    ///
    /// # Errors
    /// If the backend cannot be reached.
    async fn move_to_front(
        &self,
        queue: &QueueName,
        priority: Priority,
        ids: &[JobId],
    ) -> Result<()> {
        let _ = (queue, priority, ids);
        Ok(())
    }
}

/// A job for [`Transfer::move_jobs`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MovedJob {
    /// The id of the job.
    pub id: JobId,
    /// Where the name of its queue begins in its body, with the opening quote, in bytes before the
    /// end. It counts from the end because a new priority may change the length of the beginning.
    pub name_from_end: usize,
}

impl MovedJob {
    /// Creates a job from its fields.
    #[must_use]
    pub fn new(id: JobId, name_from_end: usize) -> Self {
        Self { id, name_from_end }
    }

    /// Returns the body with the name of the new queue, or `None` if it does not have the former
    /// name in quotes at that place.
    #[must_use]
    pub fn renamed(&self, body: &[u8], from: &QueueName, to: &QueueName) -> Option<Vec<u8>> {
        let (before, rest) = body.split_at(body.len().checked_sub(self.name_from_end)?);
        let after = rest.strip_prefix(format!("\"{from}\"").as_bytes())?;
        Some([before, format!("\"{to}\"").as_bytes(), after].concat())
    }
}

/// One pass over the jobs of a queue, including delayed and blocked ones.
///
/// A job with an ordering key is only returned after all earlier live jobs of that key, and after
/// the one that is running. A pass that removes jobs may miss others, which the next pass finds.
#[async_trait]
pub trait Export: Send {
    /// Returns the next page of jobs, which is empty at the end. The jobs stay in the queue.
    ///
    /// # Errors
    /// If the backend cannot be reached. The pass is over then.
    async fn next(&mut self) -> Result<Vec<ExportedJob>>;

    /// Deletes the jobs at these ascending positions of the last page, unless they are running by
    /// now. Frees their unique keys, also those with a hold. Returns the number removed.
    ///
    /// # Errors
    /// As for [`next`](Export::next).
    async fn remove(&mut self, positions: &[usize]) -> Result<usize>;

    /// Returns whether the last call of [`remove`](Export::remove) is known to have deleted the job
    /// at this position of the page.
    ///
    /// The default returns false. A purge then looks up all jobs of a page of which a worker has
    /// taken one, which is slow.
    fn has_removed(&self, _position: usize) -> bool {
        false
    }

    /// Ends the pass. For backends that hide the jobs which they return.
    async fn end(self: Box<Self>) {}
}

/// A job, as returned by [`Export::next`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExportedJob {
    /// The job, with the delay that is left. The hold of its unique key is ignored.
    pub job: NewJob,
    /// A number that stays the same while the job waits, and differs if the job is stored again
    /// later, such as the number of its row.
    pub stamp: u64,
    /// Whether it was delivered before.
    pub has_attempts: bool,
    /// Its earlier deliveries, if the backend can tell them.
    pub attempts: Attempts,
    /// Whether it has to stay, because it is running or has a newer format.
    pub must_stay: bool,
}

impl ExportedJob {
    /// The maximum number of jobs of a page.
    pub const PAGE_JOBS: usize = 500;
    /// A page ends with the job at which its bodies reach this many bytes.
    pub const PAGE_BYTES: usize = 2 << 20;

    /// Creates a waiting job that was never delivered.
    #[must_use]
    pub fn new(job: NewJob, stamp: u64) -> Self {
        Self {
            job,
            stamp,
            has_attempts: false,
            attempts: Attempts::default(),
            must_stay: false,
        }
    }

    /// Sets the earlier deliveries; see [`Attempts`].
    pub fn set_attempts(&mut self, count: u32, lost: u32, last_error: Option<String>) {
        self.has_attempts = count > 0;
        self.attempts = Attempts {
            count,
            lost: lost.min(count),
            last_error,
        };
    }
}

/// The deliveries of a job that have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempts {
    /// The number of deliveries.
    pub count: u32,
    /// How many of them ended because their lease expired.
    pub lost: u32,
    /// The error of the last failed run.
    pub last_error: Option<String>,
}

/// The attempts of those jobs that were delivered before.
pub type AttemptsById = BTreeMap<JobId, Attempts>;
