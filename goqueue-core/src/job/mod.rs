//! Job types, their handlers, and the results that a handler can return.
//!
//! A [`Job`] is a serializable type with a name, usually from `#[derive(Job)]`. Its [`Handler`]
//! does the work. An error leads to a retry, unless a [`JobError`] asks for something else.
//!
//! ```
//! # use goqueue_core::{Handler, Job, JobContext, JobError, JobResult};
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct SendInvoice { address: String }
//!
//! // Or derive `Job`, with `#[job(name = "invoice.send")]`.
//! impl Job for SendInvoice {
//!     const NAME: &'static str = "invoice.send";
//! }
//!
//! impl Handler for SendInvoice {
//!     async fn handle(self, _cx: JobContext) -> JobResult {
//!         if !self.address.contains('@') {
//!             return Err(JobError::permanent("invalid address")); // no retry
//!         }
//!         println!("sending the invoice to {}", self.address);
//!         Ok(())
//!     }
//! }
//! ```
//!
//! Guide: `docs/src/getting-started.md`. `docs/src/envelope.md` describes the [`Envelope`], the
//! stored form of a job.

pub(crate) mod aliases;
pub(crate) mod batch_status;
pub(crate) mod duration;
pub(crate) mod enqueued;
mod envelope;
mod error;
mod follow_up;
mod foreign;
mod group;
mod id;
mod instances;
mod json;
pub(crate) mod membership;
mod names;
mod options;
mod output;
pub(crate) mod parent;
mod payload;
mod priority;
pub(crate) mod rate;
#[doc(hidden)]
pub mod reserved;
mod route;
mod sets;
mod slot;
pub(crate) mod status;
mod tags;
mod unique;

use std::future::Future;

use serde::{Serialize, de::DeserializeOwned};

use crate::{context::JobContext, schedule::Declared};

pub(crate) use enqueued::Enqueued;
pub(crate) use envelope::{
    AWAITS_KEY, AwaitedKeys, BATCH, BATCH_KEY, CHILD, CODEC, GROUP, ON_DEAD, RERUN, Records,
    Remains, TRACKED, UNTIL_STARTED, is_zero,
};
pub use envelope::{ENVELOPE_VERSION, Envelope, EnvelopeError, Headers, TRACEPARENT};
pub use error::{JobError, JobErrorKind, JobResult};
pub use follow_up::FollowUp;
pub(crate) use follow_up::{ReadOptions, options_of, read_options};
pub(crate) use foreign::into_job_error;
pub use group::{DEFAULT_GROUP_CONCURRENCY, Group, MAX_GROUP_CONCURRENCY};
pub(crate) use group::{hash_key, hash_key_in, parse_group_rate};
pub use id::JobId;
pub use instances::JoinedName;
pub(crate) use instances::note_instance;
pub(crate) use json::{to_json, to_own_json};
pub use names::{DEFAULT_QUEUE, MAX_HEADER_NAME, MAX_JOB_NAME, MAX_KEY, MAX_QUEUE_NAME, QueueName};
pub(crate) use names::{check_header, check_job_name, check_key};
pub use options::JobOptions;
pub(crate) use options::{FromType, RunOptions, check_whole_millis};
pub use output::{HasOutput, OutputHandler, OutputOf};
pub use payload::from_payload;
pub use priority::Priority;
pub use route::{GroupId, GroupRoute, Route};
pub use slot::{SCHEDULED_FOR, Slot};
pub use tags::{MAX_TAG, MAX_TAGS};
pub(crate) use tags::{MAX_WITH_INHERITED, check_tag, checked_tags, is_tag};
pub use unique::{key_of_payload, key_of_tuple, key_of_type};
pub(crate) use unique::{note_shared_key, shorten_key, with_sorted_keys};

/// A job type: a payload that serializes to JSON, with a stable name.
///
/// Usually derived. A manual implementation takes one line:
///
/// ```
/// use goqueue_core::Job;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Ping;
///
/// impl Job for Ping {
///     const NAME: &'static str = "ping";
/// }
/// ```
///
/// Floats arrive exactly. JSON has no NaN or infinity, so these are an error that names the field.
#[doc(alias("task"))]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a job type",
    note = "derive `Job` for your own type: `#[derive(Serialize, Deserialize, Job)]`",
    note = "if this is `queue.enqueue(job)` with options, await it or call `.store_in(&mut tx)` on it; as a child, pass it to `cx.call`; in `wire`, return the job itself and use `w.options()`"
)]
pub trait Job: Serialize + DeserializeOwned + Send + 'static {
    /// The name stored with every job of this type. Changing it orphans jobs that are already
    /// stored, unless the old name is added to [`ALIASES`](Job::ALIASES).
    const NAME: &'static str;

    /// Former names of this type. Its handler also runs the jobs that are stored with them;
    /// [`JobContext::name`] then returns the former name.
    ///
    /// The type also keeps its schedule and its unique keys, and
    /// [`cancel_named`](crate::Queue::cancel_named) cancels its jobs under all names. For each
    /// alias, enqueueing a job with `unique` or `unique_by` takes one more call.
    const ALIASES: &'static [&'static str] = &[];

    /// The default queue for jobs of this type.
    const QUEUE: &'static str = DEFAULT_QUEUE;

    /// Whether the type is derived with the attribute `unique_key`.
    #[doc(hidden)]
    const DERIVES_UNIQUE_KEY: bool = false;

    /// Whether the type is derived, and has parameters.
    #[doc(hidden)]
    const IS_GENERIC: bool = false;

    /// The names of the variants of an enum that is derived with `{variant}` in its name.
    #[doc(hidden)]
    const NAMES_OF_VARIANTS: &'static [&'static str] = &[];

    /// Returns the name that this job is stored with.
    #[doc(hidden)]
    fn name_of_variant(&self) -> &'static str {
        Self::NAME
    }

    /// Returns the schedule of this type, if it has one. Workers that run the type enqueue its
    /// jobs.
    fn schedule() -> Option<Declared> {
        None
    }

    /// Returns the type of the job that is enqueued when a job of this type dies. See
    /// [`Dead`](crate::Dead).
    fn on_dead() -> Option<FollowUp> {
        None
    }

    /// Returns the options of this job. Keys may depend on the payload. Workers also take attempts,
    /// timeout and retry policy from here, unless the call that enqueued the job has set them, or
    /// they depend on a field that is not stored. To tell that, enqueueing deserializes the job
    /// once if a handwritten method sets one of them.
    fn options(&self) -> JobOptions {
        JobOptions::default()
    }

    /// Returns the options that all jobs of this type have, with any text in place of each key.
    /// `None` means that they depend on the job.
    ///
    /// A worker checks them against its backend when it starts, and reports them to the dashboard
    /// and the command. The derive macro implements this.
    fn declared_options() -> Option<JobOptions> {
        None
    }

    /// Whether it was derived with `output`.
    #[doc(hidden)]
    const DERIVES_OUTPUT: bool = false;

    /// Returns the attempts, the timeout and the retry policy that this type has for a stored
    /// payload. The derive macro knows them without deserializing it.
    #[doc(hidden)]
    fn options_of_payload(json: &str) -> JobOptions {
        let job = from_payload::<Self>(json);
        job.map(|job| job.options()).unwrap_or_default()
    }
}

/// A job type with a handler.
///
/// Delivery is at least once: the handler may be called more than once for one job, so it should be
/// idempotent.
///
/// ```
/// # use goqueue_core::{Handler, Job, JobContext, JobResult};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Resize { width: String }
/// # impl Job for Resize { const NAME: &'static str = "resize"; }
/// impl Handler for Resize {
///     async fn handle(self, _cx: JobContext) -> JobResult {
///         let width: u32 = self.width.parse()?; // any error is retried
///         println!("resizing to {width}");
///         Ok(())
///     }
/// }
/// ```
#[doc(alias("perform", "processor"))]
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no `Handler`",
    label = "this job type cannot be run",
    note = "write `impl Handler for {Self}`, or `#[job(register = false)]` in a program that only \
            enqueues it",
    note = "for a handler in another crate, write `#[job(register = false)]` here, and \
            `Worker::builder(..).handle(|job: {Self}, cx| async move {{ … }})` there"
)]
pub trait Handler: Job {
    /// Runs the job. See [`JobError`] for results other than `Ok(())` and plain errors.
    fn handle(self, cx: JobContext) -> impl Future<Output = JobResult> + Send;
}
