//! The records of a wait.
//!
//! The *start* says what the wait is for, and the *ending* is its result. Both are stored, kept and
//! deleted like the steps of the job. Each is written only if it is absent, so a wait has one
//! deadline and one result, however many processes try to end it.

use std::{
    marker::PhantomData,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use super::inbox::{self, Entry};
use crate::{
    codec::{Encoded, StoredValue, Texts, present},
    dead_letter::DeadReason,
    driver::{PageRequest, RecordKey},
    error::Result,
    job::{JobId, QueueName, membership::BatchId},
    step::{self, KEEP, Place},
    store::{Labels, OnMove, Owner, RecordKind, Store, Versioned, Write},
    system::{MAX_RANDOM, hash},
};

/// The [`Waiter`]s for signals, sorted by key.
pub(crate) const WAITER: RecordKind = RecordKind {
    name: "waiter",
    owner: Owner::None,
    on_move: OnMove::WITH_QUEUE_IN_VALUE,
    labels: Labels::Nowhere,
};

/// The [`Waiter`]s for children, sorted by parent.
pub(crate) const CALLER: RecordKind = RecordKind {
    name: "caller",
    owner: Owner::Job,
    on_move: OnMove::Call,
    labels: Labels::Nowhere,
};

/// The suffix that turns the name of a wait into the name of its start. No handler can choose such
/// a name.
pub(crate) const START: char = '\u{7f}';

pub(crate) fn start_name(name: &str) -> String {
    format!("{name}{START}")
}

/// Begins the name of the sleep between two attempts. The name of the step, `#` and the number of
/// the attempt follow.
pub(crate) const PAUSE: &str = "retry:";

/// Returns whether this is the name of the wait between two attempts of a step.
pub(crate) fn is_pause(name: &str) -> bool {
    let parts = name.rsplit_once('#').filter(|_| name.starts_with(PAUSE));
    parts.is_some_and(|(_, attempt)| attempt.parse::<u32>().is_ok())
}

/// Returns the name of the record for the end of a child that was retried after its call had ended
/// with its death.
pub(crate) fn second_chance_name(name: &str) -> String {
    format!("{name}{START}{START}")
}

/// When something has happened: milliseconds since the Unix epoch by the clock of the store, and a
/// number that orders the events of one process within a millisecond. The events of earlier
/// releases have the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stamp(pub(crate) u64, pub(crate) u64);

impl Stamp {
    pub(crate) fn new(time: u64) -> Self {
        static EVENTS: AtomicU64 = AtomicU64::new(0);
        Self(time, EVENTS.fetch_add(1, Relaxed))
    }

    /// Returns the time in milliseconds since the Unix epoch.
    pub(crate) fn millis(self) -> u64 {
        self.0
    }

    /// Returns the stamp of a deadline, which comes after the other events of its millisecond.
    pub(crate) fn deadline(time: u64) -> Self {
        Self(time, MAX_RANDOM)
    }
}

pub(crate) fn start_key(job: JobId, name: &str) -> RecordKey {
    step::key(job, &start_name(name))
}

/// Times are in milliseconds since the Unix epoch, by the clock of the store. A call uses the clock
/// of its worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) place: Place,
    pub(crate) since: u64,
    pub(crate) on: On,
    /// Whether it gets a new deadline if the handler drops the wait and later begins it again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) may_renew: bool,
    /// For a signal or a message, a hash of the position of the call in the source code. A stored
    /// wait may lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) site: Option<u32>,
    /// For a wait that has got a new deadline, the number of its place and the time when it first
    /// began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) renews: Option<(u32, u64)>,
}

impl Start {
    /// Returns the number of its place and the time when it first began.
    pub(crate) fn first_began(&self) -> (u32, u64) {
        self.renews.unwrap_or((self.place.number, self.since))
    }

    pub(crate) fn child(&self) -> Option<&Child> {
        match &self.on {
            On::Child(child) => Some(child),
            _ => None,
        }
    }

    pub(crate) fn until(&self) -> Option<u64> {
        match self.on {
            On::Time { until } | On::Signal { until, .. } => Some(until),
            On::Child(_) => None,
        }
    }

    /// Returns the key of the waiter, if this kind of wait has one.
    pub(crate) fn waiter_key(&self, job: JobId, name: &str) -> Option<RecordKey> {
        match &self.on {
            On::Time { .. } => None,
            On::Signal { key, .. } => Some(waiter_key(key, job, name)),
            On::Child(_) => Some(caller_key(job, name)),
        }
    }

    /// Returns the key of the messages that it waits for.
    pub(crate) fn inbox(&self) -> Option<&str> {
        match &self.on {
            On::Signal { key, .. } => inbox::key_of(key),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum On {
    Time {
        until: u64,
    },
    /// Also a wait for a message, with a [key of its own](inbox::signal_of).
    Signal {
        key: String,
        until: u64,
    },
    Child(Child),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Child {
    pub(crate) id: JobId,
    pub(crate) queue: QueueName,
    pub(crate) name: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_key: bool,
}

/// The result of a step or a wait, or a signal.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Ending {
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    value: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encoded: Option<Encoded>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failure: Option<Failure>,
    /// The latest death of a child that was retried after `failure`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) later_failure: Option<Failure>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) child: Option<JobId>,
    /// Only set for a step. A wait has its place in its start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) place: Option<Place>,
    /// When the code of a step began and ended, by the clock of its worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ran: Option<(u64, u64)>,
    /// When the signal or the message was sent, the child has ended, or the deadline has passed.
    /// For a step, when its code has ended, by the clock of its worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) at: Option<Stamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<Entry>,
    /// Whether the child was cancelled because the handler had dropped the call.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_dropped: bool,
    /// Whether it is a signal with the default lifetime.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) goes_stale: bool,
    /// The tags of the child, for the write.
    #[serde(skip)]
    pub(crate) tags: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Failure {
    TimedOut,
    Dead { reason: DeadReason, error: String },
    Cancelled,
    Discarded { reason: String },
}

impl Texts for Failure {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        if let Self::Dead { error: text, .. } | Self::Discarded { reason: text } = self {
            change(text);
        }
    }
}

impl Ending {
    pub(crate) fn of(StoredValue { value, encoded }: StoredValue) -> Self {
        Self {
            value,
            encoded,
            failure: None,
            later_failure: None,
            child: None,
            place: None,
            ran: None,
            at: None,
            message: None,
            is_dropped: false,
            goes_stale: false,
            tags: Vec::new(),
        }
    }

    pub(crate) fn failed(failure: Failure) -> Self {
        let failure = Some(failure);
        Self {
            failure,
            ..Self::of(StoredValue::default())
        }
    }

    pub(crate) fn timed_out(until: u64) -> Self {
        Self::failed(Failure::TimedOut).at(Stamp::deadline(until))
    }

    pub(crate) fn at(mut self, stamp: Stamp) -> Self {
        self.at = Some(stamp);
        self
    }

    /// Returns this signal, or the timeout of a wait that was over when it was sent.
    pub(crate) fn unless_after(self, until: u64) -> Self {
        match self.at {
            Some(Stamp(sent, _)) if sent > until => Self::timed_out(until),
            _ => self,
        }
    }

    pub(crate) fn is_dead(&self) -> bool {
        matches!(self.failure, Some(Failure::Dead { .. }))
    }

    pub(crate) fn is_timeout(&self) -> bool {
        matches!(self.failure, Some(Failure::TimedOut))
    }

    pub(crate) fn of_child(mut self, id: JobId) -> Self {
        self.child = Some(id);
        self
    }

    /// Returns the write that ends a wait, unless it has ended.
    pub(crate) fn write(&self, job: JobId, name: &str) -> Write {
        Write::insert(step::key(job, name), self)
            .tagged(&self.tags)
            .expires_in(KEEP)
    }

    pub(crate) fn into_value(self) -> StoredValue {
        let Self { value, encoded, .. } = self;
        StoredValue { value, encoded }
    }
}

/// Lets others find a job that waits for a signal or a child. The job deletes it when it has read
/// the ending.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Waiter {
    pub(crate) job: JobId,
    pub(crate) queue: QueueName,
    pub(crate) name: String,
    pub(crate) step: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) batch: Option<BatchId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) signal: Option<String>,
    /// The deadline of a wait for a signal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) until: Option<u64>,
    /// The child was pushed before this record was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) child: Option<Child>,
}

fn hash_of(text: &str) -> u64 {
    hash(text.bytes().map(u64::from))
}

/// Returns how the ids of the waiters for a signal begin. Another key may have the same hash.
pub(crate) fn waiter_prefix(key: &str) -> String {
    format!("{:016x}/", hash_of(key))
}

pub(crate) fn waiter_key(key: &str, job: JobId, step: &str) -> RecordKey {
    let id = format!("{}{job}/{:x}", waiter_prefix(key), hash_of(step));
    WAITER.key(id)
}

pub(crate) fn caller_key(job: JobId, step: &str) -> RecordKey {
    CALLER.key(format!("{job}/{step}"))
}

impl Waiter {
    pub(crate) fn key(&self) -> RecordKey {
        match &self.signal {
            Some(key) => waiter_key(key, self.job, &self.step),
            None => caller_key(self.job, &self.step),
        }
    }

    /// Returns the time until a worker checks that the job and its child still exist.
    pub(crate) fn next_review(&self) -> Duration {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        match &self.child {
            Some(child) => child.id.age().clamp(Duration::from_secs(60), DAY),
            None => DAY * 30,
        }
    }

    pub(crate) fn write(&self) -> Write {
        let write = Write::set(self.key(), self).listed();
        write.wakes_in(self.next_review())
    }
}

/// Goes through the waiters, or other listed records, whose ids begin with a prefix.
pub(crate) struct Waiters<T = Waiter> {
    kind: RecordKind,
    prefix: String,
    next: Option<PageRequest>,
    item: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Waiters<T> {
    pub(crate) fn new(kind: RecordKind, prefix: String) -> Self {
        // The first page is small, since usually only one record has the prefix.
        let limit = 4;
        let after = Some(prefix.clone()).filter(|id| !id.is_empty());
        let next = Some(PageRequest { limit, after });

        Self {
            kind,
            prefix,
            next,
            item: PhantomData,
        }
    }

    /// Skips the records up to this id.
    pub(crate) fn after(mut self, id: String) -> Self {
        if let Some(request) = &mut self.next {
            request.after = Some(id);
        }
        self
    }

    /// Returns whether there may be another page.
    pub(crate) fn has_more(&self) -> bool {
        self.next.is_some()
    }

    /// Returns `None` after the last page.
    pub(crate) async fn next(&mut self, store: Store<'_>) -> Result<Option<Vec<T>>> {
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
