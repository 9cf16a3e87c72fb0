//! The stored form of a job.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use super::{
    FollowUp, FromType, Group, JobId, Priority, QueueName, Route,
    membership::{Membership, Role},
    parent::Parent,
};
use crate::retry::RetryPolicy;

/// The envelope version that this program writes. It reads all versions up to this one.
pub const ENVELOPE_VERSION: u32 = 1;

/// The W3C Trace Context header that links the trace of a job to the trace of its producer.
pub const TRACEPARENT: &str = "traceparent";

/// Text headers that are stored with the payload of a job.
pub type Headers = BTreeMap<String, String>;

/// The stored form of a job: versioned JSON that any language can read.
///
/// Durations are in whole milliseconds, times in milliseconds since the Unix epoch. The payload is
/// embedded as JSON, not as an encoded string. Readers ignore unknown fields. Drivers never
/// re-encode the stored bytes, so unknown fields survive retries and dead-lettering.
///
/// ```
/// # use goqueue_core::{Envelope, JobId, QueueName};
/// let payload = serde_json::value::to_raw_value(&serde_json::json!({ "user_id": 1 }))?;
/// let envelope = Envelope::new(JobId::new(), "mail.welcome", QueueName::new("mail")?, payload);
/// assert_eq!(Envelope::decode(&envelope.encode())?.payload.get(), r#"{"user_id":1}"#);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Envelope {
    /// The format version.
    pub v: u32,
    /// The id of the job.
    pub id: JobId,
    /// The name of the job type.
    pub name: String,
    /// The queue it was enqueued or moved to.
    pub queue: QueueName,
    /// The payload, as serialized by the producer. If it [is encoded](Self::is_encoded), a string
    /// with the encoded form.
    pub payload: Box<RawValue>,
    /// The headers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: Headers,
    /// When it was enqueued, by the producer's clock, in milliseconds since the Unix epoch.
    pub enqueued_at: u64,
    /// The delay that it was enqueued with, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) delayed_for: Option<u64>,
    /// The maximum number of attempts, including the first run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_attempts: Option<u32>,
    /// The retry policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryPolicy>,
    /// The timeout of one run.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        with = "crate::retry::millis_opt"
    )]
    pub timeout: Option<Duration>,
    /// Jobs with this key run one at a time, in order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordering_key: Option<String>,
    /// At most one live job can have this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unique_key: Option<String>,
    /// The minimum time after enqueuing for which the unique key stays taken.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        with = "crate::retry::millis_opt"
    )]
    pub unique_for: Option<Duration>,
    /// What a worker has to understand to run the job, one word per feature. A worker that does not
    /// know a word leaves the job to others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<String>,
    /// How long to keep the outcome of the job.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        with = "crate::retry::millis_opt"
    )]
    pub tracked_for: Option<Duration>,
    /// The batch or workflow of the job.
    #[serde(rename = "member_of", default, skip_serializing_if = "Option::is_none")]
    pub(crate) batch: Option<Box<Membership>>,
    /// The job that waits for this one.
    #[serde(rename = "child_of", default, skip_serializing_if = "Option::is_none")]
    pub(crate) parent: Option<Box<Parent>>,
    /// The priority within the queue.
    #[serde(
        rename = "with_priority",
        default,
        skip_serializing_if = "Priority::is_normal"
    )]
    pub priority: Priority,
    /// The group.
    #[serde(rename = "in_group", default, skip_serializing_if = "Option::is_none")]
    pub group: Option<Box<Group>>,
    /// The tags, by which the job is found and erased.
    #[serde(rename = "with_tags", default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Whether it was enqueued with `replace`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_debounced: bool,
    #[serde(default, skip_serializing_if = "FromType::is_none")]
    pub(crate) from_type: FromType,
    /// How often the job has started afresh.
    #[serde(rename = "times_restarted", default, skip_serializing_if = "is_zero")]
    pub(crate) restarts: u32,
    /// When the latest signal was sent that the job has received before it started afresh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_signal: Option<u64>,
    /// Hashes of the signals that the job has received before it last started afresh.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) had_signals: Vec<u32>,
    /// The keys of a job that waits until its unique key is free. It does not have them yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) awaits_key: Option<Box<AwaitedKeys>>,
    /// The job that is enqueued if this one dies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) on_dead: Option<Box<FollowUp>>,
}

/// The fields of an envelope that a job gets back when its unique key is free.
/// A job that has taken the key over from its caller has none of them here, only `follows`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AwaitedKeys {
    pub(crate) unique_key: Option<String>,
    #[serde(default, with = "crate::retry::millis_opt")]
    pub(crate) unique_for: Option<Duration>,
    pub(crate) ordering_key: Option<String>,
    /// For a job that the holder of the key has enqueued: that holder, and when the job is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) follows: Option<(JobId, u64)>,
}

pub(crate) fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// The word in [`Envelope::requires`] for jobs whose outcome is kept.
pub(crate) const TRACKED: &str = "tracked";

/// The word for the jobs of batches and workflows.
pub(crate) const BATCH: &str = "batch";

/// Required by a job that creates a batch or workflow with a key.
pub(crate) const BATCH_KEY: &str = "batch_key";

/// The word for the jobs of groups.
pub(crate) const GROUP: &str = "group";

/// The word for a job that another one has called.
pub(crate) const CHILD: &str = "child";

/// The word for a job whose payload a codec has encoded.
pub(crate) const CODEC: &str = "codec";

/// The word for a job that frees its unique key when it starts.
pub(crate) const UNTIL_STARTED: &str = "until_started";

/// The word for the jobs that a rerun of their workflow has enqueued.
pub(crate) const RERUN: &str = "rerun";

/// The word for a job that waits until its unique key is free.
pub(crate) const AWAITS_KEY: &str = "awaits_key";

/// The word for a job that has a follow-up.
pub(crate) const ON_DEAD: &str = "on_dead";

/// What a job with a requirement needs in the state store. A move has to take that along.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Records {
    /// Nothing, so the job moves to any backend.
    None,
    /// Its outcome, which is copied.
    Outcome,
    /// Those of its batch or workflow, which move together with all of its jobs.
    Batch,
    /// Those of its parent, with which it moves.
    Parent,
}

/// All words in [`Envelope::requires`] that this version understands. A new word has to say here
/// what a move does with its jobs.
const UNDERSTOOD: [(&str, Records); 12] = [
    (TRACKED, Records::Outcome),
    (BATCH, Records::Batch),
    (BATCH_KEY, Records::Batch),
    (GROUP, Records::None),
    (CHILD, Records::Parent),
    (CODEC, Records::None),
    (UNTIL_STARTED, Records::None),
    (RERUN, Records::Batch),
    (AWAITS_KEY, Records::None),
    (ON_DEAD, Records::None),
    // No longer written, but stored jobs have them.
    ("awaited_batch", Records::Batch),
    ("restarted", Records::None),
];

impl Records {
    /// Returns `None` for a word of a newer version.
    pub(crate) fn of(word: &str) -> Option<Self> {
        let found = UNDERSTOOD.iter().find(|(known, _)| *known == word);
        found.map(|(_, records)| *records)
    }
}

impl Envelope {
    /// Returns the first requirement that this version does not understand.
    pub(crate) fn not_understood(&self) -> Option<&str> {
        not_understood(&self.requires)
    }

    /// Returns whether the job has none of the fields that ask more of a worker than to run it.
    pub(crate) fn is_plain(&self) -> bool {
        self.tracked_for.is_none()
            && self.batch.is_none()
            && self.parent.is_none()
            && self.group.is_none()
            && self.unique_key.is_none()
            && self.on_dead.is_none()
            && self.restarts == 0
    }

    /// Returns whether other work cannot go on until this job has ended: its parent, its batch or
    /// workflow, or new jobs with its unique key. For the test of health; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn holds_up_others(&self) -> bool {
        let keeps_key = self.unique_key.is_some() && !self.is_unique_until_started();
        keeps_key || self.batch.is_some() || self.parent.is_some()
    }

    /// Returns the id by which the jobs inside this one name it: its own, or that of its batch if it is
    /// packed. For the reports; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn stands_for(&self) -> JobId {
        self.packed_id().map_or(self.id, |batch| batch.0.into())
    }

    /// Returns the id of its parent, batch or workflow. For the reports; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn inside(&self) -> Option<JobId> {
        let batch = self.batch.as_ref().filter(|of| of.role != Role::Start);
        let batch = batch.map(|of| of.workflow.unwrap_or(of.id).0.into());
        let parent = self.parent.as_ref().map(|parent| parent.id);
        parent.or(batch)
    }

    pub(crate) fn is_unique_until_started(&self) -> bool {
        self.requires.iter().any(|word| word == UNTIL_STARTED)
    }

    /// Turns the job into a stand-in, which waits until the unique key is free. That has no ordering
    /// key, since the next holder of the unique key may have the same one, and would wait for it.
    pub(crate) fn await_key(&mut self, follows: Option<(JobId, u64)>) {
        self.requires.push(AWAITS_KEY.into());
        self.awaits_key = Some(Box::new(AwaitedKeys {
            unique_key: self.unique_key.take(),
            unique_for: self.unique_for.take(),
            ordering_key: self.ordering_key.take(),
            follows,
        }));
    }

    /// Creates an envelope with only the required fields, enqueued now.
    #[must_use]
    pub fn new(
        id: JobId,
        name: impl Into<String>,
        queue: QueueName,
        payload: Box<RawValue>,
    ) -> Self {
        Self::at(crate::system::now_millis(), id, name.into(), queue, payload)
    }

    /// Like [`new`](Self::new), enqueued at this time.
    pub(crate) fn at(
        enqueued_at: u64,
        id: JobId,
        name: String,
        queue: QueueName,
        payload: Box<RawValue>,
    ) -> Self {
        Self {
            v: ENVELOPE_VERSION,
            id,
            name,
            queue,
            payload,
            headers: Headers::new(),
            enqueued_at,
            delayed_for: None,
            max_attempts: None,
            retry: None,
            timeout: None,
            ordering_key: None,
            unique_key: None,
            unique_for: None,
            requires: Vec::new(),
            tracked_for: None,
            batch: None,
            parent: None,
            priority: Priority::Normal,
            group: None,
            tags: Vec::new(),
            is_debounced: false,
            from_type: FromType::default(),
            restarts: 0,
            last_signal: None,
            had_signals: Vec::new(),
            awaits_key: None,
            on_dead: None,
        }
    }

    /// Returns when the job was first due, by the producer's clock.
    pub(crate) fn first_due_at(&self) -> u64 {
        self.enqueued_at
            .saturating_add(self.delayed_for.unwrap_or_default())
    }

    /// Encodes the envelope for storage.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.length());
        #[expect(
            clippy::expect_used,
            reason = "no field can fail: text, numbers, encoded JSON"
        )]
        serde_json::to_writer(&mut bytes, self).expect("an envelope always encodes");

        if !self.priority.is_normal() || self.group.is_some() {
            let route = Route::encode(self.priority, self.group.as_deref());
            bytes = [route.as_bytes(), &bytes[1..]].concat();
        }

        // Without spare capacity, since the memory driver keeps the buffer as long as the job.
        bytes.into_boxed_slice().into()
    }

    /// Returns the length as JSON. It is exact for envelopes without options and headers, and too
    /// small otherwise.
    fn length(&self) -> usize {
        const AROUND: usize =
            r#"{"v":1,"id":"","name":"","queue":"","payload":,"enqueued_at":}"#.len();
        const ID_AND_TIME: usize = 36 + 13;

        let texts = self.name.len() + self.queue.as_str().len() + self.payload.get().len();
        let words: usize = self.requires.iter().map(|word| word.len() + 3).sum();
        let requires = words + usize::from(words > 0) * r#","requires":["#.len();
        AROUND + ID_AND_TIME + texts + requires
    }

    /// Decodes stored bytes.
    ///
    /// # Errors
    /// If the bytes are not an envelope, or have an unsupported version. The message contains the
    /// position of the error.
    pub fn decode(bytes: &[u8]) -> Result<Self, EnvelopeError> {
        // Validating all of the text at once takes 15 % less time than string by string.
        let decoded = match std::str::from_utf8(bytes) {
            Ok(text) => serde_json::from_str::<Self>(text),
            Err(_) => serde_json::from_slice(bytes),
        };
        let mut envelope = match decoded {
            Ok(envelope) => envelope,
            // Distinguishes a newer version from corrupt data.
            Err(error) => {
                return Err(match Remains::of(bytes).v {
                    Some(v) if v > ENVELOPE_VERSION => EnvelopeError::Version(v),
                    _ => error.into(),
                });
            }
        };

        if !(1..=ENVELOPE_VERSION).contains(&envelope.v) {
            return Err(EnvelopeError::Version(envelope.v));
        }

        // Changing the priority of a stored job only rewrites its route, so the route takes
        // precedence.
        envelope.priority = Route::priority_in(bytes).unwrap_or(envelope.priority);
        Ok(envelope)
    }
}

/// The reason why stored bytes could not be decoded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EnvelopeError {
    /// Invalid JSON, or JSON that is not an envelope.
    #[error("not a job envelope: {0}")]
    Json(#[from] serde_json::Error),
    /// An unsupported version, written by a newer program.
    #[error("unsupported job envelope version: expected 1 to {ENVELOPE_VERSION}, got {0}")]
    Version(u32),
}

fn not_understood(requires: &[String]) -> Option<&str> {
    let mut words = requires.iter().map(String::as_str);
    words.find(|word| Records::of(word).is_none())
}

/// What can still be read of bytes that are not an envelope of this version.
pub(crate) struct Remains {
    v: Option<u32>,
    pub(crate) name: Option<String>,
    requires: Vec<String>,
}

impl Remains {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        type Fields<'a> = BTreeMap<String, &'a RawValue>;

        fn field<T: DeserializeOwned>(fields: &Fields<'_>, name: &str) -> Option<T> {
            serde_json::from_str(fields.get(name)?.get()).ok()
        }

        let text = String::from_utf8_lossy(bytes);
        let fields = serde_json::from_str(&text).unwrap_or_default();
        Self {
            v: field(&fields, "v"),
            name: field(&fields, "name"),
            requires: field(&fields, "requires").unwrap_or_default(),
        }
    }

    /// Returns what a worker needs for this job, if a newer version has written it. A newer feature
    /// may have changed the form of a field.
    pub(crate) fn newer_requirement(&self) -> Option<String> {
        match self.v {
            Some(v) if v > ENVELOPE_VERSION => Some(format!("envelope version {v}")),
            _ => not_understood(&self.requires).map(Into::into),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_envelope_needs_no_more_room_than_it_is_given() {
        let payload = serde_json::value::to_raw_value(&[1, 2]).unwrap();
        let queue = QueueName::new("mail").unwrap();
        let mut envelope = Envelope::new(JobId::new(), "mail.welcome", queue, payload);
        assert_eq!(envelope.encode().len(), envelope.length());

        envelope.requires.push(CODEC.into());
        assert_eq!(envelope.encode().len(), envelope.length());
    }
}
