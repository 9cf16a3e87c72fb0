//! The errors of calls to goqueue, such as connecting and enqueueing.
//!
//! [`Error::is_transient`] tells whether the same call may succeed later. Handlers return another
//! type, [`JobError`](crate::JobError).
//!
//! ```
//! # use goqueue_core::{Error, Job, Queue};
//! # async fn example(queue: Queue, job: impl Job) {
//! match queue.enqueue(job).await {
//!     Ok(enqueued) => println!("enqueued job {}", enqueued.id()),
//!     Err(Error::PayloadTooLarge { limit, .. }) => println!("a job may have {limit} bytes"),
//!     Err(error) if error.is_transient() => println!("try again later: {error}"),
//!     Err(error) => println!("failed to enqueue: {error}"),
//! }
//! # }
//! ```
//!
//! Guide: `docs/src/troubleshooting.md`.

pub(crate) mod bulk;
pub(crate) mod capability;
pub(crate) mod chain;
pub(crate) mod config;
pub(crate) mod secrets;

use std::{fmt, sync::Arc, time::Duration};

use self::{bulk::BulkError, capability::advice, chain::describe, config::ConfigError};
use crate::job::{JobId, batch_status::BatchStatus, membership::BatchId, status::JobStatus};

/// Any boxed error, as used by tower and many other libraries.
pub type BoxError = Box<dyn std::error::Error + Send + Sync + 'static>;

/// A result whose error is [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The source of an [`Error::Backend`] whose call has stored nothing, because the backend has
/// reached its limit of memory.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct BackendFull(String);

impl BackendFull {
    /// Creates the error with the text to display.
    #[must_use]
    pub fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

/// An error outside of handlers.
///
/// Handlers return [`JobError`](crate::JobError) instead. [`is_transient`](Error::is_transient)
/// tells whether retrying can help.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),

    /// The backend does not support this feature, so the call was rejected.
    #[error(
        "driver `{driver}` does not support {capability}{}",
        advice(capability)
    )]
    Unsupported {
        /// The driver's name, as in its URL scheme.
        driver: &'static str,
        /// The missing feature, named as in [`Capabilities`](crate::driver::Capabilities).
        capability: &'static str,
    },

    /// There is no driver for the scheme of the URL.
    #[error("{}: expected one of {allowed}", unknown_driver(given, &in_brackets(set_by)))]
    UnknownDriver {
        /// The scheme that was given. Empty if the URL has none.
        given: String,
        /// All known schemes.
        allowed: String,
        /// The file or the variable that set it; `None` if the program did.
        set_by: Option<String>,
    },

    /// The driver exists but was not compiled into this program.
    #[error(
        "driver `{driver}`{} is not compiled in: enable the Cargo feature `{feature}` of `goqueue` \
         (compiled in: {compiled})",
        in_brackets(set_by)
    )]
    DriverNotCompiled {
        /// The scheme that was given.
        driver: String,
        /// The Cargo feature of `goqueue` that enables it.
        feature: &'static str,
        /// The drivers compiled into this program.
        compiled: String,
        /// The file or the variable that set it; `None` if the program did.
        set_by: Option<String>,
    },

    /// A name, key or header is invalid. The rules are the same for all backends.
    #[error("invalid {what} `{}`: expected {allowed}", excerpt(given))]
    Invalid {
        /// The kind of value, such as "queue name".
        what: &'static str,
        /// The value that was given.
        given: String,
        /// The expected value.
        allowed: &'static str,
    },

    /// A run has called [`once_in`](crate::JobContext::once_in) with a name whose effect it has
    /// already passed. A job that returns this error is not retried.
    #[error("`once_in` was called twice with the name `{name}`")]
    RepeatedEffect {
        /// The name of the effect.
        name: String,
        /// What to do instead.
        source: BoxError,
    },

    /// The call was made outside a Tokio runtime.
    #[error("no Tokio runtime: call this inside `#[tokio::main]` or `Runtime::block_on`")]
    NoRuntime,

    /// The job exceeds the size limit of the backend. Nothing was sent.
    #[error("job `{name}` is too large for driver `{driver}`: {size} bytes, limit is {limit}")]
    PayloadTooLarge {
        /// The job's name.
        name: String,
        /// The driver's name.
        driver: &'static str,
        /// The size of the encoded envelope in bytes.
        size: usize,
        /// The maximum size of a job in bytes.
        limit: usize,
    },

    /// The message of the log exceeds the size limit of the backend. Nothing was sent.
    #[error("message `{id}` is too large for driver `{driver}`: {size} bytes, limit is {limit}")]
    MessageTooLarge {
        /// The message's id.
        id: String,
        /// The driver's name.
        driver: &'static str,
        /// The size including id, partition key and metadata, in bytes.
        size: usize,
        /// The maximum size of a message in bytes.
        limit: usize,
    },

    /// The delay exceeds the limit of the backend.
    #[error("delay is too long for driver `{driver}`: {delay:?}, limit is {limit:?}")]
    DelayTooLong {
        /// The driver's name.
        driver: &'static str,
        /// The requested delay.
        delay: Duration,
        /// The longest delay of the driver.
        limit: Duration,
    },

    /// A hook of the queue rejected the job. Nothing was stored.
    #[error("job `{name}` was refused: {source}")]
    Refused {
        /// The job's name.
        name: String,
        /// The error of the hook.
        source: BoxError,
    },

    /// The payload could not be serialized to JSON.
    #[error("failed to serialize payload of job `{name}`: {source}")]
    Encode {
        /// The job's name.
        name: String,
        /// The error of the serializer.
        source: serde_json::Error,
    },

    /// A [codec](crate::codec) has failed, or this program lacks the one that a stored value needs.
    #[error("failed to {action}: {source}")]
    Codec {
        /// What was to be encoded or decoded.
        action: String,
        /// The error of the codec, or a [`DecodeError`](crate::codec::DecodeError).
        source: BoxError,
    },

    /// The queue has reached its capacity.
    #[error("queue `{queue}` is full: capacity is {capacity} jobs; the job was not stored")]
    QueueFull {
        /// The queue.
        queue: String,
        /// The configured capacity in jobs.
        capacity: usize,
    },

    /// A purge could not reach all waiting jobs.
    #[error("queue `{queue}` still has about {left} jobs after {purged} were purged: {reason}")]
    NotPurged {
        /// The queue.
        queue: String,
        /// The number of jobs that were removed.
        purged: u64,
        /// The number of jobs that are left, as the backend estimates it.
        left: u64,
        /// Why they are out of reach, and what to do.
        reason: &'static str,
    },

    /// Two job types have the same name.
    #[error(
        "job name `{name}` is registered twice: by `{first}` and by `{second}`; give one of them \
         another `#[job(name = \"…\")]`, which for a generic type may be `\"traced.{{T::NAME}}\"`"
    )]
    DuplicateJob {
        /// The name.
        name: String,
        /// The type that was registered first.
        first: &'static str,
        /// The type that was registered second.
        second: &'static str,
    },

    /// The worker has no job types, so every job would fail.
    #[error(
        "the worker has no job types: derive `Job` in a crate that this program uses (`use jobs as _;` \
         links the crate `jobs`), or add them with `Worker::builder(..).register::<T>()` or `.handle(..)`"
    )]
    EmptyRegistry,

    /// A setting of a worker or a queue is out of range.
    #[error(
        "invalid setting `{setting}`: expected {allowed}, got {}",
        excerpt(given)
    )]
    InvalidSetting {
        /// The builder method or option.
        setting: &'static str,
        /// The value that was given.
        given: String,
        /// The expected value, as it reads after "expected".
        allowed: &'static str,
    },

    /// Some jobs of a batch were not stored. Contains the result of each job.
    #[error(transparent)]
    PartialBatch(BulkError),

    /// The call with this job of a batch failed as a whole.
    #[error(transparent)]
    Batch(Arc<Error>),

    /// The backend did not respond in time. It is unknown whether the call took effect.
    #[error("{operation} on driver `{driver}` timed out after {after:?}")]
    Timeout {
        /// The driver's name.
        driver: &'static str,
        /// The operation.
        operation: &'static str,
        /// The timeout.
        after: Duration,
    },

    /// The backend or the connection to it failed.
    ///
    /// The message includes the error of the client library. So the method `source` does not return
    /// that error, which would make reports print it again. Use the field to downcast it.
    #[error("driver `{driver}` failed to {operation}: {}", describe(&**r#source))]
    Backend {
        /// The driver's name.
        driver: &'static str,
        /// The operation as a verb, such as "push" or "reserve".
        operation: &'static str,
        /// Whether the same call may succeed later without intervention.
        transient: bool,
        /// The error of the client library, without secrets.
        // The `r#` keeps `thiserror` from treating the field as the source.
        r#source: BoxError,
    },

    /// The message has been redelivered, so this delivery can no longer be settled. Nothing was
    /// changed.
    #[error("lease lost: message `{message}` has been redelivered")]
    LeaseLost {
        /// Topic, partition and offset.
        message: String,
    },

    /// The job has no result.
    #[error("job {id} has no result: {status}{}", why_no_result(status))]
    NoResult {
        /// The id of the job.
        id: JobId,
        /// The status of the job.
        status: Box<JobStatus>,
    },

    /// A record of the state store, or an output, could not be deserialized.
    #[error("failed to deserialize {record}: {source}")]
    Record {
        /// The record.
        record: String,
        /// The error of the deserializer.
        source: serde_json::Error,
    },

    /// The driver was closed.
    #[error("driver `{driver}` is closed")]
    Closed {
        /// The driver's name.
        driver: &'static str,
    },

    /// There is no such batch or workflow.
    #[error("no {kind} {id}: it has not been created, or is no longer kept")]
    UnknownBatch {
        /// `batch` or `workflow`.
        kind: &'static str,
        /// The id that was given.
        id: BatchId,
    },

    /// The batch or workflow has not ended in time. It continues.
    #[error("`{}` has not ended: {} of {} jobs are pending", .0.name, .0.pending, .0.total)]
    BatchNotEnded(Box<BatchStatus>),

    /// The workflow has ended without success, so it has no result.
    #[error("workflow `{}` has no result: {}", .0.name, .0.why_failed())]
    WorkflowFailed(Box<BatchStatus>),

    /// The workflow cannot be run again. Nothing was stored.
    #[error("cannot rerun workflow {id}: {reason}")]
    #[non_exhaustive]
    NoRerun {
        /// The id of the workflow.
        id: BatchId,
        /// Why not, and what to do.
        reason: String,
    },

    /// The job was not added to the batch.
    #[error("cannot add to batch {0}: only its members can, and only until it has ended")]
    BatchClosed(BatchId),

    /// The dead letter was not requeued, and stays.
    #[error("cannot retry job {0}: its batch or workflow is cancelled")]
    CancelledBatch(crate::job::JobId),

    /// The dead letter was not requeued, and stays, since a worker would drop the job without
    /// running it.
    #[error("cannot retry job {0}: its deadline has passed; enqueue a new job instead")]
    Expired(JobId),
}

#[doc(hidden)]
impl From<crate::system::init::Stopped> for Error {
    fn from(stopped: crate::system::init::Stopped) -> Self {
        Self::Backend {
            driver: "goqueue",
            operation: "connect",
            transient: false,
            source: stopped.into(),
        }
    }
}

impl Error {
    /// Returns whether the same call may succeed later without intervention.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Error::Timeout { .. } | Error::QueueFull { .. } => true,
            Error::Backend { transient, .. } => *transient,
            Error::PartialBatch(batch) => batch.is_transient(),
            Error::Batch(error) => error.is_transient(),
            _ => false,
        }
    }

    /// Returns whether the backend has refused a call because it is [full](BackendFull).
    #[must_use]
    pub fn is_backend_full(&self) -> bool {
        match self {
            Error::Backend { source, .. } => source.is::<BackendFull>(),
            Error::Batch(error) => error.is_backend_full(),
            _ => false,
        }
    }

    /// Returns whether a worker must stop on this error, since retrying cannot help.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        matches!(
            self,
            Error::Config(_) | Error::Unsupported { .. } | Error::Closed { .. }
        )
    }
}

fn why_no_result(status: &JobStatus) -> &'static str {
    match status {
        JobStatus::Gone => " (the job may lack `.tracked`, or its result has expired)",
        JobStatus::Unknown => " (or the job lacks `.tracked`)",
        _ => "",
    }
}

fn unknown_driver(scheme: &str, set_by: &str) -> String {
    if scheme.is_empty() {
        return format!("missing scheme in driver URL{set_by}");
    }
    format!("unknown driver `{scheme}`{set_by}")
}

fn in_brackets(set_by: &Option<String>) -> String {
    set_by
        .as_ref()
        .map_or_else(String::new, |set_by| format!(" ({set_by})"))
}

/// Returns invalid input in a form that is safe to log: short, and on one line.
fn excerpt(given: &str) -> String {
    const MOST: usize = 300;

    let mut shown = String::new();
    for c in given.chars().take(MOST) {
        if c.is_control() {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }

    if given.chars().nth(MOST).is_some() {
        shown += &format!("… ({} bytes)", given.len());
    }
    shown
}

/// Prints the same message as `Display`: a `main` that returns an error prints its `Debug` output.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
