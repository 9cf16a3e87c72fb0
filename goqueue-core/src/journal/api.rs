//! The methods that a handler calls.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    Journal,
    leaf::{Open, Turn},
    phase::Goal,
};
use crate::{
    codec::StoredValue,
    context::JobContext,
    error::Result,
    job::JobError,
    queue::IntoEnqueue,
    step::{self, is_name},
    wait::{call::NewChild, inbox, signal::check_key},
};

impl JobContext {
    /// Runs a part of the handler and stores its value. Later runs get that value instead, however long the job waits, also
    /// as a dead letter.
    ///
    /// A step runs at least once: if the worker is lost between its effect and its record, it is repeated. Code outside of
    /// steps is repeated in every run.
    ///
    /// ```
    /// # use goqueue_core::{JobContext, JobResult};
    /// # async fn charge() -> std::io::Result<u64> { Ok(7) }
    /// # async fn example(cx: JobContext) -> JobResult {
    /// let receipt = cx.step("charge", || async { charge().await }).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The error of the step. If the handler catches that and goes on, later runs get its kind and text again. That lasts
    /// until the job fails, or after a [wait](crate::wait), until the handler returns this error. A permanent error if the name is invalid or used twice, beyond
    /// [`MAX_STEPS`](step::MAX_STEPS), and if the value exceeds [`MAX_OUTPUT`](crate::state::MAX_OUTPUT) or cannot be deserialized.
    /// If the state store fails to store the value, its error fails the run, even if the handler catches it.
    pub async fn step<T, E, F>(
        &self,
        name: impl AsRef<str>,
        run: impl FnOnce() -> F,
    ) -> Result<T, JobError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<JobError>,
        F: Future<Output = Result<T, E>>,
    {
        let (codecs, name) = (self.queue_handle().codecs(), name.as_ref());
        let (leaf, what) = (
            Open::named(self, name, Goal::Step)?,
            format!("value of step `{name}`"),
        );
        let ending = match leaf.turn().await? {
            Turn::Ended(ending) => ending,
            Turn::Begin => {
                let code = leaf.run(run());
                let value = code
                    .await
                    .map_err(Into::into)
                    .and_then(|value| StoredValue::new(codecs, &what, &value));
                leaf.store(value);
                leaf.ending().await?
            }
        };
        // Also in the first run, so that all runs get the same value.
        ending.into_value().decode(codecs, &what)
    }

    /// Returns whether the job has stored the [step](Self::step) with this name. Jobs that ask at the same time share a call.
    ///
    /// # Errors
    /// The error of the state store.
    pub async fn has_step(&self, name: impl AsRef<str>) -> Result<bool> {
        let name = name.as_ref();
        if !is_name(name) {
            return Ok(false);
        }
        let store = self.queue_handle().store("steps")?;
        let is_stored = store
            .read_shared(&step::key(self.id(), name))
            .await?
            .is_some();
        if is_stored {
            Journal::of(self).lock().leaves.note_seen(name);
        }
        Ok(is_stored)
    }

    /// Waits for this long from the first call with this name, by the clock of the state store. See [`wait`](crate::wait).
    ///
    /// # Errors
    /// A permanent error for a name that a [step](Self::step) cannot have, in a bulk handler, and on an SQS FIFO queue. If the
    /// state store is unreachable, the job runs again later without counting an attempt.
    pub async fn sleep(&self, name: impl AsRef<str>, time: Duration) -> Result<(), JobError> {
        let leaf = Open::named(self, name.as_ref(), Goal::Sleep(time))?;
        leaf.ending().await.map(drop)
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
        let since_epoch = time.into().duration_since(UNIX_EPOCH).unwrap_or_default();
        let leaf = Open::named(self, name.as_ref(), Goal::SleepUntil(since_epoch))?;
        leaf.ending().await.map(drop)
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
        check_key("signal key", &key).map_err(JobError::permanent)?;
        self.value_of("signal", &key, Goal::Signal(key.clone(), timeout))
            .await
    }

    /// Waits for the next [message](crate::Queue::send) with this key, and returns its value, or `None` after the timeout. The
    /// message may have been sent before. No other call gets it, and a call that loses a `select!` uses up none.
    ///
    /// # Errors
    /// As for [`wait_for`](Self::wait_for). A message that is not a `T` is used up.
    pub async fn receive<T: DeserializeOwned>(
        &self,
        key: impl AsRef<str>,
        timeout: Duration,
    ) -> Result<Option<T>, JobError> {
        let key = key.as_ref().to_owned();
        check_key("message key", &key).map_err(JobError::permanent)?;
        self.value_of(
            "message",
            &key,
            Goal::Signal(inbox::signal_of(&key), timeout),
        )
        .await
    }

    async fn value_of<T: DeserializeOwned>(
        &self,
        kind: &str,
        key: &str,
        goal: Goal,
    ) -> Result<Option<T>, JobError> {
        let ending = Open::numbered(self, kind, key, goal)?.ending().await?;
        if ending.is_timeout() {
            return Ok(None);
        }
        let what = format!("value of {kind} `{key}`");
        ending
            .into_value()
            .decode(self.queue_handle().codecs(), &what)
            .map(Some)
    }

    /// Enqueues a child job once, waits for its end, and returns the value that it has passed to [`output`](Self::output), or
    /// `null`. To set options, pass `cx.queue_handle().enqueue(job)` without awaiting it. If the call loses a `select!`, the child is
    /// cancelled.
    ///
    /// - The child's unique key is free when the call returns. If another job has that key, the call fails with a
    ///   `ChildError`.
    /// - A child whose call has lost a `select!` is cancelled when the parent next waits or ends, or after five seconds.
    ///   After that, and after [`retry_from`](crate::Queue::retry_from), the same call gets a new child.
    /// - While a parent waits for its child, its handler also runs once a day.
    /// - Workers notice a child or a parent that has vanished within ten minutes. For an old call, or with more than 100
    ///   open calls, it takes up to about a day.
    /// - A retried parent uses the output of a child that has succeeded since, so either may be retried first. The same
    ///   holds when you continue a workflow. A child is not retried if the parent has handled its death by going on to
    ///   another step or wait, or if its dead letter was deleted.
    ///
    /// # Errors
    /// As for [`sleep`](Self::sleep). A permanent error if the child is invalid, or its output is not a `T`. If the child does
    /// not succeed, the error is permanent and [contains](JobError::downcast_ref) a [`ChildError`](crate::wait::ChildError).
    pub async fn call<T: DeserializeOwned>(
        &self,
        name: impl AsRef<str>,
        job: impl IntoEnqueue,
    ) -> Result<T, JobError> {
        let name = name.as_ref().to_owned();
        let mut job = Some(Box::new(job.into_enqueue(self.queue_handle())));
        let leaf = Open::named(self, &name, Goal::Child)?;
        let ending = loop {
            match leaf.turn().await? {
                Turn::Ended(ending) => break ending,
                // Here and not in the task, so that the hooks of the queue see the handler's span.
                Turn::Begin => {
                    leaf.push(job.take().map(|job| NewChild::prepare(self, &name, *job)));
                }
            }
        };
        let what = format!("output of child `{name}`");
        ending
            .into_value()
            .decode(self.queue_handle().codecs(), &what)
    }
}
