//! The records of a wait.
//!
//! Its start and its ending are steps of the job, and are kept and deleted with the others. Each is written only if it is
//! absent, so a wait has one deadline and one result, however many try to end it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{
    codec::{Encoded, StoredValue, present},
    dead_letter::DeadReason,
    driver::{PageRequest, RecordKey},
    error::Result,
    job::{JobId, QueueName, membership::BatchId},
    step::{self, KEEP, run::Place},
    store::{Store, Versioned, Write},
    system::hash,
};

/// The kinds of the [`Waiter`]s for signals, sorted by key, and for children, sorted by parent.
pub(super) const WAITER: &str = "waiter";
pub(super) const CALLER: &str = "caller";

/// Follows the name of a wait in that of its start. No handler can choose such a name.
pub(super) const START: char = '\u{7f}';

pub(super) fn start_name(name: &str) -> String {
    format!("{name}{START}")
}

pub(super) fn start_key(job: JobId, name: &str) -> RecordKey {
    step::key(job, &start_name(name))
}

/// Times are in milliseconds since the Unix epoch, by the clock of the store. A call has that of its worker.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Start {
    pub(super) place: Place,
    pub(super) since: u64,
    pub(super) on: On,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum On {
    Time { until: u64 },
    Signal { key: String, until: u64 },
    Child(Child),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Child {
    pub(super) id: JobId,
    pub(super) queue: QueueName,
    pub(super) name: String,
}

/// The result of a wait. Any step can be read as one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Ending {
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    value: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encoded: Option<Encoded>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) failure: Option<Failure>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) child: Option<JobId>,
    /// Only a step has it here.
    #[serde(default, skip_serializing)]
    pub(super) place: Place,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Failure {
    TimedOut,
    Dead { reason: DeadReason, error: String },
    Cancelled,
    Discarded { reason: String },
}

impl Ending {
    pub(super) fn new(value: Option<StoredValue>, failure: Option<Failure>) -> Self {
        let StoredValue { value, encoded } = value.unwrap_or_default();
        Self {
            value,
            encoded,
            failure,
            child: None,
            place: Place::default(),
        }
    }

    pub(super) fn of_child(mut self, id: JobId) -> Self {
        self.child = Some(id);
        self
    }

    /// Returns the write that ends a wait, unless it has ended.
    pub(super) fn write(&self, job: JobId, name: &str) -> Write {
        Write::insert(step::key(job, name), self).expires_in(KEEP)
    }

    pub(super) fn into_value(self) -> StoredValue {
        let Self { value, encoded, .. } = self;
        StoredValue { value, encoded }
    }
}

/// Lets others find a job that waits for a signal or a child. The job deletes it when it has read the ending.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Waiter {
    pub(super) job: JobId,
    pub(super) queue: QueueName,
    pub(super) name: String,
    pub(super) step: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) batch: Option<BatchId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) signal: Option<String>,
    /// It was pushed before this record was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) child: Option<Child>,
}

fn hash_of(text: &str) -> u64 {
    hash(text.bytes().map(u64::from))
}

/// Returns how the ids of the waiters for a signal begin. Another key may have the same hash.
pub(super) fn waiter_prefix(key: &str) -> String {
    format!("{:016x}/", hash_of(key))
}

pub(super) fn waiter_key(key: &str, job: JobId, step: &str) -> RecordKey {
    let id = format!("{}{job}/{:x}", waiter_prefix(key), hash_of(step));
    RecordKey::new(WAITER, id)
}

pub(super) fn caller_key(job: JobId, step: &str) -> RecordKey {
    RecordKey::new(CALLER, format!("{job}/{step}"))
}

impl Waiter {
    pub(super) fn key(&self) -> RecordKey {
        match &self.signal {
            Some(key) => waiter_key(key, self.job, &self.step),
            None => caller_key(self.job, &self.step),
        }
    }

    /// Returns the time until a worker checks that the job and its child still exist.
    pub(super) fn next_review(&self) -> Duration {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        match &self.child {
            Some(child) => child.id.age().clamp(Duration::from_secs(60), DAY),
            None => DAY * 30,
        }
    }

    pub(super) fn write(&self) -> Write {
        let write = Write::set(self.key(), self).listed();
        write.wakes_in(self.next_review())
    }
}

/// Goes through the waiters whose ids begin with a prefix.
pub(super) struct Waiters {
    kind: &'static str,
    prefix: String,
    next: Option<PageRequest>,
}

impl Waiters {
    pub(super) fn new(kind: &'static str, prefix: String) -> Self {
        // Mostly there is one, and the rest of a page is read in vain.
        let (limit, after) = (4, Some(prefix.clone()).filter(|id| !id.is_empty()));
        let next = Some(PageRequest { limit, after });
        Self { kind, prefix, next }
    }

    /// Returns `None` after the last page.
    pub(super) async fn next(&mut self, store: Store<'_>) -> Result<Option<Vec<Waiter>>> {
        let Some(request) = self.next.take() else {
            return Ok(None);
        };
        let mut page = store.list(self.kind, request).await?;
        page.items
            .retain(|(key, _)| key.id.starts_with(&self.prefix));
        self.next = page
            .next
            .filter(|id| id.starts_with(&self.prefix))
            .map(|id| PageRequest {
                limit: 200,
                after: Some(id),
            });
        let waiters = page.items.iter().filter_map(|(key, record)| {
            Versioned::decode_or_warn(key, record).map(|found| found.value)
        });
        Ok(Some(waiters.collect()))
    }
}
