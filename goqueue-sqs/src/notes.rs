//! Notes, by message id, the facts about a message that a FIFO queue does not report:
//!
//! - The job that the message holds. For a duplicate, SQS returns success and the id of the first
//!   message.
//! - How many of its receives were given back without an attempt. SQS counts all receives. Only a
//!   copy of the message could store another count, but the copy would lose its place among the
//!   jobs of its ordering key.
//!
//! Each process remembers its own notes. With `state.url`, it also shares them. No job waits long
//! for that store, or fails with it.

use std::{
    collections::HashMap,
    str::FromStr,
    sync::{Arc, Once},
    time::Duration,
};

use goqueue_core::{
    JobId, Result,
    driver::{Driver, Record, RecordKey, RecordWrite, WriteCondition, WriteOutcome},
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::{limits::DEDUPLICATION, message::Message};

/// The most notes of each sort that a process remembers.
const REMEMBERED: usize = 10_000;
/// How long a call waits for the state store.
const PATIENCE: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(crate) struct Notes {
    backend: Mutex<Option<Arc<dyn Driver>>>,
    jobs: Mutex<HashMap<String, (Instant, JobId)>>,
    unused: Mutex<HashMap<String, u32>>,
}

fn key(sort: &str, message_id: &str) -> RecordKey {
    RecordKey::new("sqsnote", format!("{sort}/{message_id}"))
}

impl Notes {
    pub(crate) fn share_through(&self, backend: Arc<dyn Driver>) {
        *self.backend.lock() = Some(backend).filter(|backend| backend.state().is_some());
    }

    /// Returns the first job for which SQS has returned this message id. Any other job with this
    /// message id is a duplicate.
    pub(crate) async fn first_job(&self, message_id: String, job: JobId) -> JobId {
        static WARNING: Once = Once::new();

        if self.backend.lock().is_none() {
            WARNING.call_once(|| {
                tracing::warn!(
                    "SQS drops a job whose unique key was used in the last five minutes; set `state.url`, or such a job is \
                     reported as stored if another process has used the key"
                );
            });
        }

        let own = self.remember_job(&message_id, job);
        let key = key("job", &message_id);
        match self
            .write(key.clone(), WriteCondition::Absent, own, DEDUPLICATION)
            .await
        {
            Some(WriteOutcome::Conflict) => self.read(key).await.unwrap_or(own),
            Some(WriteOutcome::Done) | None => own,
        }
    }

    fn remember_job(&self, message_id: &str, job: JobId) -> JobId {
        let mut jobs = self.jobs.lock();
        if jobs.len() >= REMEMBERED {
            jobs.retain(|_, (since, _)| since.elapsed() < DEDUPLICATION);
        }
        if jobs.len() >= REMEMBERED {
            jobs.clear();
        }

        jobs.entry(message_id.into())
            .or_insert((Instant::now(), job))
            .1
    }

    /// Notes that this receive of a message does not count as an attempt. Repeating the call
    /// changes nothing.
    pub(crate) async fn add_unused(&self, message: &Message) {
        let count = message.unused.saturating_add(1);
        {
            let mut all = self.unused.lock();
            if all.len() >= REMEMBERED {
                // Most of the noted messages have ended by now.
                all.clear();
            }
            all.insert(message.message_id.clone(), count);
        }

        let key = key("unused", &message.message_id);
        self.write(key, WriteCondition::Always, count, message.queue.retention)
            .await;
    }

    /// Corrects the attempt of a message that was just received.
    pub(crate) async fn subtract_unused(&self, message: &mut Message) {
        let shared = self.read(key("unused", &message.message_id)).await;
        let own = self.unused.lock().get(&message.message_id).copied();
        message.unused = own.max(shared).unwrap_or(0);
        message.attempt = message.attempt.saturating_sub(message.unused).max(1);
    }

    /// Writes a note as a JSON string. Returns `None` if there is no store, or if it fails.
    async fn write(
        &self,
        key: RecordKey,
        condition: WriteCondition,
        value: impl std::fmt::Display,
        keep: Duration,
    ) -> Option<WriteOutcome> {
        let backend = self.backend.lock().clone()?;
        let record = Record::new(format!("\"{value}\"").into_bytes());
        let write = RecordWrite {
            expires_in: Some(keep),
            ..RecordWrite::new(key, condition, Some(record))
        };
        ask(backend.state()?.write(vec![write])).await?.pop()
    }

    async fn read<T: FromStr>(&self, key: RecordKey) -> Option<T> {
        let backend = self.backend.lock().clone()?;
        let record = ask(backend.state()?.read(vec![key])).await?.pop()??;
        str::from_utf8(&record.value)
            .ok()?
            .trim_matches('"')
            .parse()
            .ok()
    }
}

async fn ask<T>(call: impl Future<Output = Result<T>>) -> Option<T> {
    let error = match timeout(PATIENCE, call).await {
        Ok(Ok(answer)) => return Some(answer),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("timed out after {PATIENCE:?}"),
    };

    tracing::warn!(
        error,
        "the state store failed: a duplicate may be reported as stored, or a snooze may count as an attempt"
    );
    None
}
