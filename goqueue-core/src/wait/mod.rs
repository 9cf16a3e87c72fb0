//! Jobs that wait: for a time, for a signal, or for a child job.
//!
//! A wait is a [step](crate::JobContext::step). While it is pending, the job is in its queue and holds no slot. Then the handler
//! starts again from the top, and finished steps and waits return their stored values.
//!
//! ```
//! # use {goqueue_core::{Job, JobContext, JobResult, Queue}, std::time::Duration};
//! # async fn example(cx: JobContext, queue: Queue, render: impl Job) -> JobResult {
//! let day = Duration::from_secs(86_400);
//! cx.sleep("trial", 14 * day).await?;
//! let paid: Option<u64> = cx.wait_for("paid:7", 3 * day).await?;
//! let pages: u32 = cx.call("render", render).await?;
//!
//! // In any process:
//! queue.signal("paid:7", 1990).await?;
//! # Ok(()) }
//! ```

// No call changes a job and a record at once, so each side writes first and reads afterwards:
//
// - The job registers as a waiter, then reads the signal. The sender stores the signal, then lists the waiters.
// - The sender, or the worker of a child, stores the ending of the wait, then makes the job due. That does nothing while the job
//   runs. So the job's worker settles it, then reads the endings.
// - A timer repeats the work of a sender that is lost, and makes the job due if its worker is lost before that last read.

mod call;
mod child;
mod counts;
pub(crate) mod family;
mod hooks;
mod inspect;
mod pending;
mod purges;
mod record;
mod signal;
mod transaction;
mod wake;

use std::time::{Duration, SystemTime};

use serde::de::DeserializeOwned;

pub use self::{
    call::{ChildEnd, ChildError},
    inspect::{StepInfo, StepKind, StepState},
    signal::{DEFAULT_KEEP, Signal},
};
pub(crate) use self::{
    child::{Children, StoredEndings},
    counts::WaitCounts,
    hooks::Waits,
};
use self::{
    pending::{Goal, wait},
    record::Failure,
};
use crate::{
    context::JobContext,
    job::JobError,
    queue::IntoEnqueue,
    step::run::{Begun, current},
};

impl JobContext {
    /// Waits for this long from the first call with this name, by the clock of the state store. See [`wait`](crate::wait).
    ///
    /// # Errors
    /// A permanent error for a name that a [step](Self::step) cannot have, in a bulk handler, and on an SQS FIFO queue. If the
    /// state store is unreachable, the job runs again later without counting an attempt.
    pub async fn sleep(&self, name: impl AsRef<str>, time: Duration) -> Result<(), JobError> {
        let begun = Begun::named(self, name.as_ref())?;
        wait(self, begun, Goal::Sleep(time)).await.map(drop)
    }

    /// Waits until the clock of the state store has reached the time that the first call with this name has given.
    ///
    /// # Errors
    /// As for [`sleep`](Self::sleep).
    pub async fn sleep_until(
        &self,
        name: impl AsRef<str>,
        time: impl Into<SystemTime>,
    ) -> Result<(), JobError> {
        let (begun, time) = (Begun::named(self, name.as_ref())?, time.into());
        wait(self, begun, Goal::SleepUntil(time)).await.map(drop)
    }

    /// Waits for the [signal](crate::Queue::signal) with this key, and returns its value, or `None` after the timeout. The signal
    /// may have been sent before. After a timeout, the job may wait for the same key again.
    ///
    /// # Errors
    /// As for [`sleep`](Self::sleep). A permanent error if the key is invalid, or the value is not a `T`.
    pub async fn wait_for<T: DeserializeOwned>(
        &self,
        key: impl AsRef<str>,
        timeout: Duration,
    ) -> Result<Option<T>, JobError> {
        let key = key.as_ref().to_owned();
        signal::check_key(&key).map_err(JobError::permanent)?;
        let what = format!("value of signal `{key}`");
        let begun = Begun::first_free(self, &key, signal::step_names(&key, current()))?;
        let ending = wait(self, begun, Goal::Signal { key, timeout }).await?;
        let codecs = self.queue_handle().codecs();
        match ending.failure {
            Some(Failure::TimedOut) => Ok(None),
            _ => ending.into_value().decode(codecs, &what).map(Some),
        }
    }

    /// Enqueues a child job once, waits for its end, and returns the value that it has passed to [`output`](Self::output), or
    /// `null`. To set options, pass `cx.queue_handle().enqueue(job)` without awaiting it.
    ///
    /// # Errors
    /// As for [`sleep`](Self::sleep). A permanent error if the child is invalid, or its output is not a `T`. If the child does
    /// not succeed, the error is permanent and [contains](JobError::downcast_ref) a [`ChildError`].
    pub async fn call<T: DeserializeOwned>(
        &self,
        name: impl AsRef<str>,
        job: impl IntoEnqueue,
    ) -> Result<T, JobError> {
        let name = name.as_ref().to_owned();
        let job = Box::new(job.into_enqueue(self.queue_handle()));
        let ending = wait(self, Begun::named(self, &name)?, Goal::Child(job)).await?;
        match ChildError::of(&name, &ending) {
            Some(error) => Err(JobError::permanent(error)),
            None => ending.into_value().decode(
                self.queue_handle().codecs(),
                &format!("output of child `{name}`"),
            ),
        }
    }
}
