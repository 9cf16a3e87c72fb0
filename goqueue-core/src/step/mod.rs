//! Steps: parts of a handler that a retry skips. See [`JobContext::step`].

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::sleep;

use crate::{
    context::JobContext,
    driver::{RecordKey, RecordWrite, WriteCondition, WriteOutcome},
    error::Result,
    job::{JobError, JobId},
    outcome::StoredValue,
    queue::Queue,
    retry::TransientBackoff,
    state::{encode, read},
};

/// The maximum number of steps of a job.
pub const MAX_STEPS: usize = 1_000;
/// The maximum length of the name of a step, in bytes.
pub const MAX_STEP_NAME: usize = 128;

/// How long a step is kept if its job does not end, or is a dead letter.
const KEEP: Duration = Duration::from_secs(30 * 24 * 3600);
/// How often to try to store a step. Giving up repeats its effect.
const TRIES: u32 = 10;

/// The names of the steps of one run that are done or running.
#[derive(Debug, Default)]
pub(crate) struct Steps(Mutex<BTreeSet<String>>);

/// Frees the name of a step that has failed or was dropped, so that the handler can try it again.
struct Begun<'a>(&'a Steps, Option<&'a str>);

impl Drop for Begun<'_> {
    fn drop(&mut self) {
        if let Some(name) = self.1 {
            self.0.0.lock().remove(name);
        }
    }
}

impl Steps {
    fn begin<'a>(&'a self, name: &'a str) -> Result<Begun<'a>, JobError> {
        let mut names = self.0.lock();
        let expected =
            if !(1..=MAX_STEP_NAME).contains(&name.len()) || name.chars().any(char::is_control) {
                "a name of 1 to 128 bytes without control characters"
            } else if names.len() >= MAX_STEPS {
                "at most 1000 steps per job"
            } else if !names.insert(name.into()) {
                "each name once per job"
            } else {
                return Ok(Begun(self, Some(name)));
            };
        Err(JobError::permanent(format!(
            "invalid step `{name}`: expected {expected}"
        )))
    }

    /// Returns the deletion of the steps, if there are any, for a job that has left its queue for good.
    pub(crate) fn deletion(
        &self,
        queue: &Queue,
        job: JobId,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let names = std::mem::take(&mut *self.0.lock());
        let queue = (!names.is_empty()).then(|| queue.clone())?;
        let delete = |name: &String| RecordWrite::new(key(job, name), WriteCondition::Always, None);
        let writes = names.iter().map(delete).collect();
        Some(async move {
            if let Err(error) = write(&queue, writes).await {
                tracing::debug!(%error, %job, "failed to delete steps; they will expire");
            }
        })
    }
}

fn key(job: JobId, name: &str) -> RecordKey {
    RecordKey::new("step", format!("{job}/{name}"))
}

impl JobContext {
    /// Runs a part of the handler and stores its value. Later attempts get that value instead, for 30 days, also after the
    /// job was a dead letter.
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
        let mut begun = self.running().steps().begin(name)?;
        let (key, what) = (key(self.id(), name), format!("value of step `{name}`"));
        let stored = match stored(queue, &key).await? {
            Some(stored) => stored,
            None => {
                let value = StoredValue::new(&what, &run().await.map_err(Into::into)?)?;
                store(queue, &key, value).await?
            }
        };
        begun.1 = None;
        // Also in the first attempt, so that all attempts get the same value.
        stored.decode(&what)
    }
}

async fn stored(queue: &Queue, key: &RecordKey) -> Result<Option<StoredValue>> {
    let found = queue
        .within_deadline("read a step", read(queue.state("steps")?, key))
        .await?;
    Ok(found.map(|found| found.value))
}

/// Stores a value and returns it, or the one that another delivery has stored first.
async fn store(queue: &Queue, key: &RecordKey, value: StoredValue) -> Result<StoredValue> {
    let record = RecordWrite {
        expires_in: Some(KEEP),
        ..RecordWrite::new(key.clone(), WriteCondition::Absent, Some(encode(&value)))
    };
    let (mut backoff, mut tries) = (TransientBackoff::new(), 1);
    loop {
        match write(queue, vec![record.clone()]).await {
            Ok(outcomes) if outcomes == [WriteOutcome::Done] => return Ok(value),
            Ok(_) => return Ok(stored(queue, key).await?.unwrap_or(value)),
            Err(error) if error.is_transient() && tries < TRIES => tries += 1,
            Err(error) => return Err(error),
        }
        sleep(backoff.next_pause()).await;
    }
}

async fn write(queue: &Queue, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
    queue
        .within_deadline("store a step", queue.state("steps")?.write(writes))
        .await
}
