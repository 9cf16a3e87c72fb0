//! Dead letters: jobs that failed for good.
//!
//! A job becomes a dead letter when it has used all its attempts, or when its handler returns a
//! permanent error. [`DeadReason`] lists all causes. By default the backend keeps dead letters, so
//! you can fix the cause and retry them:
//!
//! ```
//! # use goqueue_core::{Queue, Result, select::State};
//! # async fn example(queue: Queue) -> Result<()> {
//! let retried = queue.jobs().queue("mail").state(State::Dead).retry().await?;
//! println!("{} jobs are back in the queue", retried.done);
//! # Ok(()) }
//! ```
//!
//! To act on a death, give the job a follow-up; see [`Dead`]. To store dead letters elsewhere, pass a [`sink_fn()`] or your own [`DeadLetters`] to
//! [`WorkerBuilder::dead_letters`](crate::WorkerBuilder::dead_letters).
//!
//! Guides: `docs/src/retries-and-dead-letters.md` and `docs/src/fixing-failing-jobs.md`.

mod dead;
mod sink_fn;

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    error::BoxError,
    job::{Envelope, JobId, QueueName},
};

pub use crate::job::status::DeadReason;
pub use dead::Dead;
pub use sink_fn::{SinkFn, sink_fn};

/// What a worker does with dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DeadLetterMode {
    /// Store them in the backend, or in the worker's own sink.
    #[default]
    Store,
    /// Discard them and log an error.
    Discard,
}

/// A dead letter, as passed to a [`DeadLetters`] sink.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The id of the job.
    pub id: JobId,
    /// The name of the job, if the stored bytes could be deserialized.
    pub name: Option<String>,
    /// The queue it was in.
    pub queue: QueueName,
    /// The reason.
    pub reason: DeadReason,
    /// The last error. It is encrypted if the worker encrypts;
    /// [`Queue::error_of`](crate::Queue::error_of) decrypts it.
    pub error: String,
    /// The total number of deliveries.
    pub attempts: u32,
    /// When it was dead-lettered, by the worker's clock, in milliseconds since the Unix epoch.
    pub died_at: u64,
    /// The stored bytes, unchanged: payload and headers.
    pub body: Bytes,
}

impl DeadLetter {
    /// Returns the ordering key and the unique key from the stored bytes. A sink whose dead letters
    /// can be requeued needs them.
    #[must_use]
    pub fn keys(&self) -> (Option<String>, Option<String>) {
        let envelope = Envelope::decode(&self.body).ok();
        let keys = envelope.map(|envelope| (envelope.ordering_key, envelope.unique_key));
        keys.unwrap_or_default()
    }

    /// Creates a dead letter without a name whose stored bytes are `body`, for testing a sink.
    #[must_use]
    pub fn new(
        id: JobId,
        queue: QueueName,
        reason: DeadReason,
        error: impl Into<String>,
        body: Bytes,
    ) -> Self {
        let name = None;
        let error = error.into();
        let attempts = 1;
        let died_at = 0;

        Self {
            id,
            name,
            queue,
            reason,
            error,
            attempts,
            died_at,
            body,
        }
    }
}

/// A custom destination for dead letters, in place of the driver's own.
///
/// The job is acknowledged only after `store` returned `Ok`. If a worker dies between the two steps, the same
/// letter is stored again, so implementations should use its id as a key.
///
/// Each driver crate has an implementation that accepts jobs of any driver. [`sink_fn`] creates one
/// from a function.
///
/// A call that fails or panics is repeated, and the job keeps its slot meanwhile. After three calls or 10
/// seconds, the backend keeps the letter instead. If the worker stops before that, the job goes back to
/// its queue and runs once more.
#[async_trait]
pub trait DeadLetters: Send + Sync + 'static {
    /// Stores one dead letter.
    ///
    /// # Errors
    /// Any error; the call is retried.
    async fn store(&self, letter: DeadLetter) -> Result<(), BoxError>;
}
