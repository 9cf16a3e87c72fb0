//! What a handler can use while it runs: the job's id, attempt and headers, shared state, and the
//! queue.
//!
//! Every handler gets a [`JobContext`]. To share a value such as a connection pool, pass it to
//! [`WorkerBuilder::state`](crate::WorkerBuilder::state), and get it by its type:
//!
//! ```
//! # use goqueue_core::{JobContext, JobResult};
//! struct Mailer { sender: String }
//!
//! async fn send(cx: JobContext) -> JobResult {
//!     let mailer = cx.state::<Mailer>()?;
//!     println!("job {}, attempt {}: sending as {}", cx.id(), cx.attempt(), mailer.sender);
//!     Ok(())
//! }
//! ```
//!
//! Guides: `docs/src/getting-started.md` and `docs/src/results.md`.

mod attachment;
mod blocking;
mod overdue;
mod running;
mod silence;
mod state;
mod timeouts;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use serde_json::value::RawValue;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

pub(crate) use self::overdue::Overdue;
use crate::{
    codec::{DecodeError, undecodable_payload},
    error::Result,
    job::{Envelope, Headers, Job, JobError, JobId, aliases, from_payload},
    queue::Queue,
    retry::RetryPolicy,
};

pub(crate) use attachment::{Attachment, Attachments, Conductor, HandlerFuture};
pub(crate) use running::{Interruption, Polled, RunningJob, Slot, SlotOwner, after};
// For the consumer of the log; not part of the public API.
#[doc(hidden)]
pub use silence::longest_silence;
pub use state::MissingState;
pub(crate) use state::StateMap;
pub(crate) use timeouts::{Overrun, Timeout};

/// What a handler gets beside its job: facts about this run, the state of the application, and
/// calls to report, wait and stop.
///
/// It is cheap to clone, for example for a task that the handler spawns. How the run ends is up to
/// the handler's result: see [`JobError`] for retrying later, snoozing and giving up.
///
/// ```
/// # use goqueue_core::{Job, JobContext};
/// # async fn example(cx: JobContext, next: impl Job) -> Result<(), goqueue_core::BoxError> {
/// println!("job {}, attempt {} of {}", cx.id(), cx.attempt(), cx.max_attempts());
/// cx.queue_handle().enqueue(next).await?;
/// # Ok(()) }
/// ```
///
/// # This run
///
/// - A database pool or another value of the application: [`state`](Self::state).
/// - The job: [`id`](Self::id), [`name`](Self::name), [`queue`](Self::queue), [`tags`](Self::tags)
///   and [`headers`](Self::headers).
/// - Its attempts: [`attempt`](Self::attempt) and [`is_last_attempt`](Self::is_last_attempt).
/// - The current time, which a test can move: [`now`](Self::now).
/// - Enqueue another job without waiting for it: [`queue_handle`](Self::queue_handle).
/// - Run code that blocks its thread: [`blocking`](Self::blocking).
///
/// # Reporting and stopping
///
/// - Tell callers and the dashboard how far the job has come: [`progress`](Self::progress).
/// - Return a value: implement [`OutputHandler`](crate::OutputHandler).
/// - Save your work before a shutdown, a timeout or a cancellation: [`stopping`](Self::stopping),
///   or [`stop_reason`](Self::stop_reason) in a loop.
///
/// # Steps and waits
///
/// A job that waits goes back into its queue, and takes no slot of a worker. Its handler later runs
/// again from the start, and skips the steps that are done.
///
/// - Do a part of the work once, so that a retry skips it: [`step`](Self::step). Give it a timeout
///   or attempts of its own: [`step_with`](Self::step_with).
/// - Change your SQL database exactly once: [`once_in`](Self::once_in).
/// - Wait for a time: [`sleep`](Self::sleep) and [`sleep_until`](Self::sleep_until).
/// - Wait for one event, such as an approval: [`wait_for`](Self::wait_for). Receive a series of
///   messages: [`receive`](Self::receive).
/// - Run another job and use its output: [`child`](Self::child).
/// - Read the time in a way that all runs agree on: [`stored_now`](Self::stored_now).
/// - Start afresh, in a job that lives for ever: [`restart_with`](Self::restart_with).
///
/// # Batches and workflows
///
/// - Add jobs to the batch of this job, or fan out in a workflow: [`batch`](Self::batch).
/// - Read the output of an earlier job: give the job a field of type
///   [`Input`](crate::workflow::Input).
/// - The workflow of this job: [`workflow`](Self::workflow).
///
/// # The limits of other services
///
/// - Wait for tokens or points of an API's quota: [`spend`](Self::spend).
/// - After a status 429, hold back all jobs under a limit, or those of this tenant:
///   [`hold_limit`](Self::hold_limit) and [`hold_group`](Self::hold_group).
///
/// The other methods are variants of these, or serve layers.
#[derive(Clone, Debug)]
pub struct JobContext(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    envelope: Arc<Envelope>,
    plan: Plan,
    running: Arc<RunningJob>,
    state: Arc<StateMap>,
    queue: Queue,
    /// Set by `LogLayer`, and read by the worker, which otherwise logs the failure itself.
    is_failure_logged: AtomicBool,
}

/// The settings of a run: those of the job, or else of its type, or else of the worker.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The position of the job's name among those that the worker has a handler for.
    pub(crate) handler: Option<usize>,
    pub(crate) max_attempts: u32,
    pub(crate) retry: RetryPolicy,
    pub(crate) timeout: Timeout,
    /// The payload as JSON, if the stored one is encoded.
    pub(crate) decoded: Result<Option<String>, DecodeError>,
    /// Whether the job may wait for another worker if its type cannot read the payload.
    pub(crate) may_leave_unreadable: bool,
}

impl JobContext {
    pub(crate) fn new(
        envelope: Arc<Envelope>,
        plan: Plan,
        running: Arc<RunningJob>,
        state: Arc<StateMap>,
        queue: Queue,
    ) -> Self {
        Self(Arc::new(Inner {
            envelope,
            plan,
            running,
            state,
            queue,
            is_failure_logged: AtomicBool::new(false),
        }))
    }

    /// Takes over logging the failure of this run from the worker. Returns false for a job that may
    /// have been replaced, since only the worker learns whether it is retried. For `LogLayer`; not
    /// part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn take_failure_log(&self) -> bool {
        let is_taken = !self.0.envelope.is_debounced;
        self.0.is_failure_logged.store(is_taken, Ordering::Relaxed);
        is_taken
    }

    pub(crate) fn is_failure_logged(&self) -> bool {
        self.0.is_failure_logged.load(Ordering::Relaxed)
    }

    pub(crate) fn running(&self) -> &RunningJob {
        &self.0.running
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.0.plan
    }

    pub(crate) fn envelope(&self) -> &Arc<Envelope> {
        &self.0.envelope
    }

    /// Returns the job's id. It is the same on every attempt, so it can serve as an idempotency
    /// key.
    #[doc(alias("jid", "task_id"))]
    #[must_use]
    pub fn id(&self) -> JobId {
        self.0.envelope.id
    }

    /// Returns the name of the job type.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.envelope.name
    }

    /// Returns the present name of the job type. It differs from [`name`](Self::name) if the job
    /// was stored under an [alias](Job::ALIASES).
    #[must_use]
    pub fn present_name(&self) -> &str {
        aliases::present(self.name()).unwrap_or(self.name())
    }

    /// Returns the queue the job was reserved from.
    #[must_use]
    pub fn queue(&self) -> &str {
        self.0.running.lease().queue.as_str()
    }

    /// Returns the number of this delivery, starting at 1. Deliveries whose worker was lost count
    /// here, but not towards [`max_attempts`](JobContext::max_attempts), and do not lengthen the
    /// next retry delay.
    #[doc(alias("retry_count", "attemptsMade"))]
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.0.running.attempt()
    }

    /// Returns how many times the job may fail before it becomes a dead letter.
    #[must_use]
    pub fn max_attempts(&self) -> u32 {
        self.0.plan.max_attempts
    }

    /// Returns whether the job becomes a dead letter if this run fails.
    #[must_use]
    pub fn is_last_attempt(&self) -> bool {
        self.0.running.run_number() >= self.max_attempts()
    }

    /// Returns the timeout of this run: that of the job or its type, or else the worker's. `None`
    /// if there is none.
    #[must_use]
    pub fn timeout(&self) -> Option<Duration> {
        match self.0.plan.timeout {
            Timeout::After(time) => Some(time),
            Timeout::Silence | Timeout::Never => None,
        }
    }

    /// Returns the headers that were enqueued with the payload.
    #[must_use]
    pub fn headers(&self) -> &Headers {
        &self.0.envelope.headers
    }

    /// Returns the tags of the job, including those of its batch or workflow.
    #[must_use]
    pub fn tags(&self) -> &[String] {
        &self.0.envelope.tags
    }

    /// Returns when the job was enqueued, by the producer's clock.
    #[must_use]
    pub fn enqueued_at(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.0.envelope.enqueued_at)
    }

    /// Returns the time of its schedule that the job is for, however late it runs. The jobs inside a
    /// packed job have the time of that job, and a run by hand has the time of its request. Returns
    /// `None` if no schedule has enqueued the job.
    #[must_use]
    pub fn scheduled_for(&self) -> Option<crate::job::Slot> {
        crate::job::Slot::of(self.headers())
    }

    /// Returns the current time. Use it instead of `SystemTime::now`, so that a `TestQueue` can
    /// move it.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        self.0.queue.now()
    }

    /// Returns the payload as it was enqueued.
    #[must_use]
    pub fn payload(&self) -> &RawValue {
        match &self.0.plan.decoded {
            Ok(Some(json)) => serde_json::from_str(json).unwrap_or(RawValue::NULL),
            _ => &self.0.envelope.payload,
        }
    }

    /// Like [`payload`](Self::payload), but does not check that a decoded one is JSON.
    pub(crate) fn payload_json(&self) -> &str {
        match &self.0.plan.decoded {
            Ok(Some(json)) => json,
            _ => self.0.envelope.payload.get(),
        }
    }

    /// Deserializes the payload.
    pub(crate) fn job<T: Job>(&self) -> Result<T, JobError> {
        let is_encoded = self.0.envelope.is_encoded();
        from_payload(self.payload_json())
            .map_err(|error| undecodable_payload(T::NAME, &error, is_encoded))
    }

    /// Returns the value of this type that was passed to
    /// [`WorkerBuilder::state`](crate::WorkerBuilder::state).
    ///
    /// # Errors
    /// [`MissingState`] if there is none. `?` in a handler then dead-letters the job at once, since
    /// retrying cannot help.
    pub fn state<T: Send + Sync + 'static>(&self) -> Result<&T, MissingState> {
        self.0.state.get()
    }

    /// Waits until this run should stop because its job was cancelled, an operator has stopped it,
    /// its lease was lost, the worker's shutdown grace is over, or it has timed out. The handler's
    /// future is dropped shortly afterwards, and after a timeout at once, so that only the tasks it has
    /// spawned learn of that. [`stopping`](Self::stopping) resolves earlier in a shutdown, and returns
    /// the reason. A [step](Self::step) that begins afterwards does not run after a shutdown or the
    /// loss of the lease.
    pub fn cancelled(&self) -> WaitForCancellationFuture<'_> {
        self.0.running.handler_token().cancelled()
    }

    /// Returns whether this run should stop, or has ended while a [thread](Self::blocking) of it
    /// goes on.
    ///
    /// To save your work in time, prefer [`stop_reason`](Self::stop_reason). It answers earlier in
    /// a shutdown, and tells you why.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        let running = &self.0.running;
        running.is_handler_cancelled() || running.has_abandoned_threads()
    }

    /// Returns the token behind [`cancelled`](JobContext::cancelled), to pass to other tasks.
    #[must_use]
    pub fn cancellation_token(&self) -> CancellationToken {
        self.0.running.handler_token().clone()
    }

    /// Returns the queue handle, to enqueue follow-up jobs.
    #[must_use]
    pub fn queue_handle(&self) -> &Queue {
        &self.0.queue
    }

    /// Extends the lease to at least `by` from now.
    ///
    /// Rarely needed, since the worker extends the leases of running jobs. Useful before a handler
    /// blocks its whole runtime.
    ///
    /// # Errors
    /// The driver's error, or [`LeaseLost`] if another worker may already have the job.
    #[doc(alias("extendLock"))]
    pub async fn extend(&self, by: Duration) -> Result<(), ExtendError> {
        self.0.running.note_sign_of_life();
        self.0.running.extend(&**self.0.queue.driver(), by).await
    }
}

/// The lease was lost and another worker may have the job. The handler should stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("lease lost")]
pub struct LeaseLost;

/// The reason why a lease was not extended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExtendError {
    /// The lease has expired, or another worker holds one.
    #[error(transparent)]
    Lost(#[from] LeaseLost),
    /// The driver failed; the lease may still hold.
    #[error(transparent)]
    Driver(#[from] crate::error::Error),
}
