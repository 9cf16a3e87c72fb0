//! The methods that a handler calls.

use std::{
    future::ready,
    panic::Location,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Serialize, de::DeserializeOwned};
use tokio::runtime::Handle;

use super::{
    Journal,
    leaf::{Open, Turn},
    phase::Goal,
    state::State,
};
use crate::{
    codec::StoredValue,
    context::JobContext,
    error::{Error, Result, capability},
    job::{HasOutput, JobError, to_own_json},
    queue::IntoEnqueue,
    step::{
        self,
        history::{self, History, Id},
        is_name,
    },
    store::decode,
    wait::{call::NewChild, inbox, signal::check_key},
};

impl JobContext {
    /// Runs a part of the handler and stores its value. Later runs get that value instead, however
    /// long the job waits, also as a dead letter.
    ///
    /// A step runs at least once: if the worker is lost between its effect and its record, it is
    /// repeated. Code outside of steps is repeated in every run.
    ///
    /// ```
    /// # use goqueue_core::{JobContext, JobError, JobResult};
    /// # async fn charge() -> std::io::Result<u64> { Ok(7) }
    /// # async fn example(cx: JobContext) -> JobResult {
    /// let receipt = cx.step("charge", || async { charge().await }).await?;
    /// // A block that ends in `Ok` has to name its type of error.
    /// let line = cx.step("line", || async { Ok::<_, JobError>(format!("paid: {receipt}")) }).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The error of the step. If the handler catches the error and goes on, later runs get its kind
    /// and text again until the job fails. Once a [wait](crate::wait) has followed, they get it
    /// until the handler returns this error. Once a further step has completed, the failure is final,
    /// and returning it makes the job a dead letter. A permanent error if the name is invalid or used
    /// twice, beyond [`MAX_STEPS`](step::MAX_STEPS), and if the value exceeds
    /// [`MAX_OUTPUT`](crate::state::MAX_OUTPUT) or cannot be deserialized. If the state store fails
    /// to store the value, its error fails the run, even if the handler catches it.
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
        let codecs = self.queue_handle().codecs();
        let name = name.as_ref();
        let leaf = Open::named(self, name, Goal::Step)?;
        let what = format!("value of step `{name}`");

        let ending = match leaf.turn().await? {
            Turn::Ended(ending) => ending,
            Turn::Begin => {
                self.begin_parts(name);
                let code = leaf.run(run());
                let value = code.await.map_err(Into::into).and_then(|value| {
                    StoredValue::of_serialized(codecs, &what, to_own_json(&value))
                });
                if value.is_err() {
                    self.allow_effects_again();
                }
                leaf.store(match (value, self.conclude_parts(name)) {
                    (Ok(value), Some(conclude)) => leaf.run(conclude).await.map(|()| value),
                    (value, _) => value,
                });
                leaf.ending().await?
            }
        };

        // The first run decodes the stored value too, so that all runs get the same value.
        ending.into_value().decode(codecs, &what)
    }

    /// Returns whether the job had stored the [step](Self::step) with this name when it first came
    /// to this call. A job that has acted on the answer false gets it again in later runs, although
    /// the step is stored by then. A call that follows the step returns true. So does a later run
    /// if the handler has only awaited work outside of steps in between. Jobs that ask at the same
    /// time share a call.
    ///
    /// # Errors
    /// The error of the state store.
    pub async fn has_step(&self, name: impl AsRef<str>) -> Result<bool> {
        if !is_name(name.as_ref()) {
            return Ok(false);
        }

        let journal = Journal::of(self);
        let name = step::stored_name(self.envelope().restarts, name.as_ref());
        let has_value = |state: &State| Some(state.known.get(&name)?.ending.is_some());
        let is_known = has_value(&journal.lock()) == Some(true);
        let (is_stored, history) = if is_known {
            (true, None)
        } else {
            self.read_step(&name).await?
        };

        let mut state = journal.lock();
        // Asking for a stored step counts as coming to it, so it is not reported as left out.
        if is_stored {
            state.leaves.note_seen(&name);
        }

        // A step that this run has finished is there. For any other, the log repeats the false
        // answers of earlier runs, so that `if !has_step(a) { step(b) }` takes the same branch.
        let is_done = state.leaves.is_used(&name) && state.leaves.get(&name).is_none();
        let id = Id::of(&name);
        Ok((is_stored && is_done) || state.log.has_step(id, is_stored, history.as_ref()))
    }

    /// Returns whether this run has come to any step or wait.
    pub(crate) fn has_steps(&self) -> bool {
        let journal = self.running().attachments.get::<Journal>();
        journal.is_some_and(|journal| journal.lock().leaves.count_used() > 0)
    }

    /// Returns whether this run has come to the step with this stored name, and it has not failed.
    pub(crate) fn has_passed_step(&self, name: &str) -> bool {
        Journal::of(self).lock().leaves.is_used(name)
    }

    /// Returns whether a step is stored, and also the history if the journal has not loaded it yet.
    async fn read_step(&self, name: &str) -> Result<(bool, Option<History>)> {
        let history_key = history::key(self.id());
        let mut keys = vec![step::key(self.id(), name)];
        let is_loaded = Journal::of(self).lock().records.is_loaded;
        keys.extend((!is_loaded).then(|| history_key.clone()));

        // Read in a spawned task, since a future that the handler stops polling would hold up the
        // jobs that share its call.
        let queue = self.queue_handle().clone();
        let runtime = Handle::try_current().map_err(|_| Error::NoRuntime)?;
        let read = runtime
            .spawn(async move { queue.store(capability::STEPS)?.read_all_shared(keys).await });
        let records = read.await.map_err(|_| Error::NoRuntime)??;

        let history = decode::<History>(&history_key, records.get(1).and_then(Option::as_ref))?;
        let history = history.filter(|history| history.restarts == self.envelope().restarts);
        Ok((records[0].is_some(), history))
    }

    /// Returns whether a step is stored now, whatever earlier runs were told. For forwarding; not
    /// part of the API.
    #[doc(hidden)]
    pub async fn is_step_stored(&self, name: &str) -> Result<bool> {
        let name = step::stored_name(self.envelope().restarts, name);
        let store = self.queue_handle().store(capability::STEPS)?;
        let record = store.read_shared(&step::key(self.id(), &name)).await?;

        if record.is_some() {
            Journal::of(self).lock().leaves.note_seen(&name);
        }
        Ok(record.is_some())
    }

    /// Returns the [time](Self::now) at which the job first came to this call. It is a
    /// [step](Self::step), so all runs get the same.
    ///
    /// # Errors
    /// As for [`step`](Self::step).
    pub async fn stored_now(&self, name: impl AsRef<str>) -> Result<SystemTime, JobError> {
        self.step(name, || ready(Ok::<_, JobError>(self.now())))
            .await
    }

    /// Waits for this long from the first call with this name, by the clock of the state store. See
    /// [`wait`](crate::wait).
    ///
    /// # Errors
    /// A permanent error for a name that a [step](Self::step) cannot have, in a bulk handler, and
    /// on an SQS FIFO queue. If the state store is unreachable, the job runs again later without
    /// counting an attempt.
    pub async fn sleep(&self, name: impl AsRef<str>, time: Duration) -> Result<(), JobError> {
        let leaf = Open::named(self, name.as_ref(), Goal::Sleep(time))?;
        leaf.ending().await.map(drop)
    }

    /// Waits until the clock of the state store has reached the time that the first call with this
    /// name has given. If the sleep loses a `select!`, a later call with its name may move it to
    /// another time.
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

    /// Waits for the [signal](crate::Queue::signal) with this key, and returns its value, or `None`
    /// after the timeout. The signal may have been sent before. After a timeout, the job may wait
    /// for the same key again.
    ///
    /// # Errors
    /// As for [`sleep`](Self::sleep). A permanent error if the key is invalid, the value is not a
    /// `T`, or the handler has already got this signal and waits for it again.
    #[track_caller]
    pub fn wait_for<T: DeserializeOwned>(
        &self,
        key: impl AsRef<str>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<T>, JobError>> {
        let site = Location::caller();
        async move {
            let key = key.as_ref().to_owned();
            check_key("signal key", &key).map_err(JobError::permanent)?;

            let goal = Goal::Signal(key.clone(), timeout);
            self.value_of("signal", &key, goal, site).await
        }
    }

    /// Waits for the next [message](crate::Queue::send) with this key, and returns its value, or
    /// `None` after the timeout. The message may have been sent before. No other call gets it, and
    /// a call that loses a `select!` uses up none.
    ///
    /// # Errors
    /// As for [`wait_for`](Self::wait_for). A message that is not a `T` is used up.
    #[track_caller]
    pub fn receive<T: DeserializeOwned>(
        &self,
        key: impl AsRef<str>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<T>, JobError>> {
        let site = Location::caller();
        async move {
            let key = key.as_ref().to_owned();
            check_key("message key", &key).map_err(JobError::permanent)?;

            let goal = Goal::Signal(inbox::signal_of(&key), timeout);
            self.value_of("message", &key, goal, site).await
        }
    }

    async fn value_of<T: DeserializeOwned>(
        &self,
        kind: &str,
        key: &str,
        goal: Goal,
        site: &Location<'_>,
    ) -> Result<Option<T>, JobError> {
        let ending = Open::numbered(self, kind, key, goal, site)?
            .ending()
            .await?;
        if ending.is_timeout() {
            return Ok(None);
        }

        let what = format!("value of {kind} `{key}`");
        ending
            .into_value()
            .decode(self.queue_handle().codecs(), &what)
            .map(Some)
    }

    /// Enqueues a child job once, waits for its end, and returns its [output](HasOutput).
    ///
    /// This is [`call`](Self::call) with the type taken from the job, so a deploy may replace one
    /// with the other. For a child with options, use `call::<OutputOf<J>>`.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    #[doc(alias("moveToWaitingChildren"))]
    pub async fn child<J: HasOutput>(
        &self,
        name: impl AsRef<str>,
        job: J,
    ) -> Result<J::Output, JobError> {
        self.call(name, job).await
    }

    /// Enqueues a child job once, waits for its end, and returns its
    /// [output](crate::OutputHandler), or `null`. To set options, pass
    /// `cx.queue_handle().enqueue(job)` without awaiting it. If the call loses a `select!`, the
    /// child is cancelled.
    ///
    /// Prefer [`child`](Self::child), whose output the compiler checks. This call is for a child
    /// that has options, or declares no output.
    ///
    /// - The child's unique key is free when the call returns. If another job has that key, the
    ///   child waits until it is free.
    /// - A child whose call has lost a `select!` is cancelled when the parent next waits or ends,
    ///   or after five seconds. After that, and after [`retry_from`](crate::Queue::retry_from), the
    ///   same call gets a new child.
    /// - In a workflow, a child keeps its id in a rerun and after `retry_from`, so the id still guards
    ///   its effects. That does not hold on SQS, for a packed child, or while the earlier child is a
    ///   dead letter.
    /// - While a parent waits for its child, its handler also runs once a day.
    /// - Workers notice a child or a parent that has vanished within ten minutes. For an old call,
    ///   or with more than 100 open calls, it takes up to about a day.
    /// - A retried parent uses the output of a child that has succeeded since, so either may be
    ///   retried first. The same holds when you continue a workflow. A child is not retried if the
    ///   parent has gone on to another step or wait after its death, or if its dead letter
    ///   was deleted.
    ///
    /// # Errors
    /// As for [`sleep`](Self::sleep). A permanent error if the child is invalid, or its output is
    /// not a `T`. If the child does not succeed, the error is permanent and
    /// [contains](JobError::downcast_ref) a [`ChildError`](crate::wait::ChildError).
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
                // The child is prepared here and not in the journal's task, so that the hooks of
                // the queue see the handler's span. On a further turn, the leaf keeps the child
                // that it has.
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
