//! The calls that move jobs from one backend to another.

use async_trait::async_trait;

use super::NewJob;
use crate::{dead_letter::DeadLetters, error::Result, job::QueueName};

/// What a [`Mover`](crate::mover::Mover) needs besides [`push`](super::Driver::push) and
/// [`Inspect`](super::Inspect).
#[async_trait]
pub trait Transfer: Send + Sync {
    /// Starts a pass over the jobs of a queue. May return `None` if there are none.
    ///
    /// # Errors
    /// If the backend cannot be reached.
    async fn export(&self, queue: &QueueName) -> Result<Option<Box<dyn Export>>>;

    /// Returns a sink that stores dead letters in this backend.
    fn sink(&self) -> Box<dyn DeadLetters>;
}

/// One pass over the jobs of a queue, including delayed and blocked ones.
///
/// A job with an ordering key is only returned after all earlier live jobs of that key. A pass that
/// removes jobs may miss others, which the next pass finds.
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
            must_stay: false,
        }
    }
}
