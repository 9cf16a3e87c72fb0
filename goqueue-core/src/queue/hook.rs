//! Hooks that run when jobs are enqueued.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use serde_json::value::RawValue;

use super::{Enqueued, Prepared, Queue};
use crate::{
    error::{BoxError, Error, Result},
    job::{Headers, JobId, JobOptions, QueueName, batch_status::BatchEnd},
};

/// A hook that sees every job enqueued through a [`Queue`] handle, for example to add
/// headers, validate jobs or count them.
///
/// Added with [`Queue::with_hook`](crate::Queue::with_hook). Hooks run in the task that enqueues,
/// in the order they were added, so they should be fast and must not block. For simple cases, use
/// [`hook_fn`].
pub trait EnqueueHook: Send + Sync + 'static {
    /// Called before the job is validated and encoded. Changes are validated like options of the
    /// caller. An error rejects the job.
    ///
    /// # Errors
    /// Any error. The caller receives it as [`Error::Refused`], and nothing is stored.
    fn before(&self, job: &mut IncomingJob) -> Result<(), BoxError> {
        let _ = job;
        Ok(())
    }

    /// Called with the result after a job was sent to the backend, and for the remaining jobs of an
    /// [`EnqueueAll`](super::EnqueueAll) that failed. Not called for a job that was rejected
    /// before, or if the enqueuing future is dropped.
    ///
    /// A job that is enqueued in a transaction is reported before the commit, and so also if the
    /// transaction is then rolled back.
    fn after(&self, job: &EnqueuedJob, answer: &Result<Enqueued>) {
        let _ = (job, answer);
    }

    /// Called when a batch or workflow has ended, on the handle that stored the end: usually that
    /// of a worker. For metrics only, since a crash loses the call.
    fn batch_ended(&self, end: &BatchEnd) {
        let _ = end;
    }
}

/// A job that is being enqueued, as seen by an [`EnqueueHook`]. Combines the options of the job
/// type and of the call.
#[derive(Debug)]
pub struct IncomingJob {
    pub(super) id: JobId,
    pub(super) driver: &'static str,
    pub(super) name: String,
    pub(super) queue: QueueName,
    pub(super) enqueued_at: SystemTime,
    pub(super) delay: Duration,
    pub(super) headers: Headers,
    pub(super) options: JobOptions,
    pub(super) payload: Box<RawValue>,
    pub(super) is_deferred: bool,
}

impl IncomingJob {
    /// Returns the id of the job.
    #[must_use]
    pub fn id(&self) -> JobId {
        self.id
    }

    /// Returns the name of the driver.
    #[must_use]
    pub fn driver(&self) -> &'static str {
        self.driver
    }

    /// Returns the name of the job type.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the payload, before any [codec](crate::codec) encodes it. The exception is the job
    /// of a stored schedule whose encryption key this worker lacks: its payload is still encoded.
    #[must_use]
    pub fn payload(&self) -> &RawValue {
        &self.payload
    }

    /// Returns the queue it will be stored in.
    #[must_use]
    pub fn queue(&self) -> &QueueName {
        &self.queue
    }

    /// Sets the queue.
    pub fn set_queue(&mut self, queue: QueueName) {
        self.queue = queue;
    }

    /// Returns the time of the call, by the [clock of the queue](Queue::now).
    #[must_use]
    pub fn enqueued_at(&self) -> SystemTime {
        self.enqueued_at
    }

    /// Returns the delay until it is due.
    #[must_use]
    pub fn delay(&self) -> Duration {
        self.delay
    }

    /// Sets the delay.
    pub fn set_delay(&mut self, delay: Duration) {
        self.delay = delay;
    }

    /// Returns the headers.
    #[must_use]
    pub fn headers(&self) -> &Headers {
        &self.headers
    }

    /// Returns the headers for modification.
    pub fn headers_mut(&mut self) -> &mut Headers {
        &mut self.headers
    }

    /// Returns the options: attempts, timeout, retry policy and keys.
    #[must_use]
    pub fn options(&self) -> &JobOptions {
        &self.options
    }

    /// Returns the options for modification.
    pub fn options_mut(&mut self) -> &mut JobOptions {
        &mut self.options
    }
}

/// A job that was sent to the backend, as seen by an [`EnqueueHook`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EnqueuedJob {
    /// The id it was sent with. For a duplicate, the result contains the id of the existing job.
    pub id: JobId,
    /// The job type's name.
    pub name: String,
    /// The queue.
    pub queue: QueueName,
}

/// Creates a hook from a function that is called before jobs are stored.
///
/// ```
/// use goqueue_core::{Queue, queue::hook_fn};
///
/// # fn example(queue: &Queue) -> Queue {
/// queue.with_hook(hook_fn(|job| {
///     if !job.headers().contains_key("tenant") {
///         return Err("the header `tenant` is missing".into());
///     }
///     job.headers_mut().insert("source".into(), "web".into());
///     Ok(())
/// }))
/// # }
/// ```
pub fn hook_fn<F>(function: F) -> HookFn<F>
where
    F: Fn(&mut IncomingJob) -> Result<(), BoxError> + Send + Sync + 'static,
{
    HookFn(function)
}

/// The hook returned by [`hook_fn`].
#[derive(Clone)]
pub struct HookFn<F>(F);

impl<F> EnqueueHook for HookFn<F>
where
    F: Fn(&mut IncomingJob) -> Result<(), BoxError> + Send + Sync + 'static,
{
    fn before(&self, job: &mut IncomingJob) -> Result<(), BoxError> {
        (self.0)(job)
    }
}

impl<F> fmt::Debug for HookFn<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HookFn")
            .field(&std::any::type_name::<F>())
            .finish()
    }
}

/// The hooks of one queue handle.
#[derive(Clone, Default)]
pub(super) struct Hooks(Vec<Arc<dyn EnqueueHook>>);

impl Hooks {
    pub(super) fn with(&self, hook: impl EnqueueHook) -> Self {
        let mut hooks = self.clone();
        hooks.0.push(Arc::new(hook));
        hooks
    }

    pub(super) fn before(&self, job: &mut IncomingJob) -> Result<()> {
        for hook in &self.0 {
            hook.before(job).map_err(|source| Error::Refused {
                name: job.name.clone(),
                source,
            })?;
        }

        Ok(())
    }

    /// Returns the job to pass to the hooks later, or `None` if there are no hooks.
    pub(super) fn note(&self, id: JobId, name: &str, queue: &QueueName) -> Option<EnqueuedJob> {
        (!self.0.is_empty()).then(|| EnqueuedJob {
            id,
            name: name.to_owned(),
            queue: queue.clone(),
        })
    }

    pub(super) fn after(&self, noted: Option<&EnqueuedJob>, answer: &Result<Enqueued>) {
        let Some(job) = noted else { return };
        for hook in &self.0 {
            hook.after(job, answer);
        }
    }
}

impl Queue {
    pub(crate) fn report_enqueued(&self, job: &Prepared, answer: &Result<Enqueued>) {
        self.hooks().after(job.noted.as_ref(), answer);
    }

    pub(crate) fn report_noted(&self, job: Option<&EnqueuedJob>, answer: &Result<Enqueued>) {
        self.hooks().after(job, answer);
    }

    pub(crate) fn report_batch_end(&self, end: &BatchEnd) {
        for hook in &self.hooks().0 {
            hook.batch_ended(end);
        }
    }
}

impl fmt::Debug for Hooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Hooks({})", self.0.len())
    }
}
