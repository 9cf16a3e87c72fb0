//! Steps: parts of a handler that a retry skips. See [`JobContext::step`].

pub(crate) mod index;
pub(crate) mod run;
mod strays;

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use tokio::time::sleep;

use self::run::{Begun, Place, Steps};
use crate::{
    codec::{Encoded, StoredValue, present},
    context::JobContext,
    driver::{Lease, RecordKey},
    error::Result,
    job::{JobError, JobId},
    queue::Queue,
    retry::TransientBackoff,
    store::Write,
    telemetry::JobOutcome,
    worker::{
        Mode, Run, Shared,
        hooks::{AtEnd, Background},
    },
};

/// The maximum number of steps of a job.
pub const MAX_STEPS: usize = 1_000;
/// The maximum length of the name of a step, in bytes.
pub const MAX_STEP_NAME: usize = 128;

/// How long a step is kept if no worker renews or deletes it. Longer than any delay.
pub(crate) const KEEP: Duration = Duration::from_secs(400 * 24 * 3600);
/// How often to try to store a step. Giving up repeats its effect.
const TRIES: u32 = 10;

/// When a worker first reviews the steps of waiting jobs, and the time between two reviews.
pub(crate) const FIRST_REVIEW: Duration = Duration::from_secs(3);
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_secs(600);

/// Keeps the steps of jobs that will run again, and deletes the others.
pub(crate) struct StepKeeper;

impl AtEnd for StepKeeper {
    fn settled(&self, shared: &Shared, runs: &[Run]) {
        for Run {
            running, decision, ..
        } in runs
        {
            if let Some(steps) = running.attachments.get::<Steps>()
                && let Some(update) =
                    steps.after_run(&shared.queue, running.lease(), decision.outcome)
            {
                shared.tasks.spawn(update);
            }
        }
    }
}

#[async_trait]
impl Background for StepKeeper {
    async fn run(&self, shared: &Shared, _: Mode) {
        let review = async {
            sleep(FIRST_REVIEW).await;
            loop {
                tokio::join!(shared.queue.review_steps(), shared.rest(REVIEW_INTERVAL));
            }
        };
        shared.until_settled(review).await;
    }

    async fn after_empty_drain(&self, shared: &Shared) {
        shared.queue.review_steps().await;
    }
}

/// The record of a step.
#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    value: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encoded: Option<Encoded>,
    #[serde(default)]
    place: Place,
}

impl Steps {
    /// Returns the work that keeps or deletes the steps, if there are any, after the job was settled.
    fn after_run(
        &self,
        queue: &Queue,
        lease: &Lease,
        outcome: JobOutcome,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let (stored, is_resumed, witness) = {
            let mut state = self.state.lock();
            let stored = std::mem::take(&mut state.stored);
            (stored, state.is_resumed, state.witness.take())
        };
        let (queue, name) = (!stored.is_empty()).then(|| (queue.clone(), lease.queue.clone()))?;
        let job = lease.id;
        // A dead letter keeps its steps, since it may be requeued.
        let waits_for = match outcome {
            JobOutcome::Retried(delay) | JobOutcome::Snoozed(delay) => Some(delay),
            JobOutcome::Dead(_) => Some(queue.config().dead_letter.retention),
            _ if outcome.is_final() => None,
            _ => Some(Duration::ZERO),
        };
        Some(async move {
            let update = async {
                let store = queue.store("steps")?;
                match waits_for {
                    Some(delay) => {
                        index::keep(store, job, name, stored, delay).await?;
                        index::drop_if_ended(store, job, witness).await
                    }
                    None if is_resumed => index::delete(store, job, stored).await,
                    None => index::delete_steps(store, job, &stored).await,
                }
            };
            if let Err(error) = queue.within_deadline("update steps", update).await {
                tracing::debug!(%error, %job, "failed to keep or delete steps; they will expire");
            }
        })
    }
}

pub(crate) fn key(job: JobId, name: &str) -> RecordKey {
    RecordKey::new("step", format!("{job}/{name}"))
}

impl JobContext {
    /// Runs a part of the handler and stores its value. Later attempts get that value instead, however long the job waits, also
    /// as a dead letter.
    ///
    /// A step runs at least once: if the worker is lost between its effect and its record, it is repeated. Code outside of
    /// steps runs in every attempt.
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
    /// The error of the step, which is not stored, or that of the state store. A permanent error if the name is invalid or
    /// used twice, beyond [`MAX_STEPS`], and if the value exceeds [`MAX_OUTPUT`](crate::state::MAX_OUTPUT) or cannot be
    /// deserialized.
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
        let (queue, name) = (self.queue_handle(), name.as_ref());
        let begun = Begun::named(self, name)?;
        let (key, what) = (key(self.id(), name), format!("value of step `{name}`"));
        let stored = match queue.store("steps")?.get::<Stored>(&key).await? {
            Some(stored) => {
                begun.may_store(name);
                begun.found(&stored.place);
                stored
            }
            None => {
                let code = begun.run(run());
                let StoredValue { value, encoded } =
                    StoredValue::new(queue.codecs(), &what, &code.await.map_err(Into::into)?)?;
                let place = begun.place();
                begun.may_store(name);
                store(
                    queue,
                    &key,
                    Stored {
                        value,
                        encoded,
                        place,
                    },
                )
                .await?
            }
        };
        begun.finish();
        // Also in the first attempt, so that all attempts get the same value.
        let Stored { value, encoded, .. } = stored;
        StoredValue { value, encoded }.decode(queue.codecs(), &what)
    }

    /// Returns whether the job has stored the [step](Self::step) with this name. Jobs that ask at the same time share a call.
    ///
    /// # Errors
    /// The error of the state store.
    pub async fn has_step(&self, name: impl AsRef<str>) -> Result<bool> {
        if !run::is_name(name.as_ref()) {
            return Ok(false);
        }
        let key = key(self.id(), name.as_ref());
        let store = self.queue_handle().store("steps")?;
        Ok(store.read_shared(&key).await?.is_some())
    }
}

/// Stores a value and returns it, or the one that another delivery has stored first.
async fn store(queue: &Queue, key: &RecordKey, value: Stored) -> Result<Stored> {
    let store = queue.store("steps")?;
    let write = Write::insert(key.clone(), &value).expires_in(KEEP);
    let (mut backoff, mut tries) = (TransientBackoff::new(), 1);
    loop {
        match store.write_one(write.clone()).await {
            Ok(true) => return Ok(value),
            Ok(false) => return Ok(store.get(key).await?.unwrap_or(value)),
            Err(error) if error.is_transient() && tries < TRIES => tries += 1,
            Err(error) => return Err(error),
        }
        sleep(backoff.next_pause()).await;
    }
}
