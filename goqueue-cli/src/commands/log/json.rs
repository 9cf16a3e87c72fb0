//! The JSON output of the log commands. The doc comments of its fields are the rows of
//! `docs/src/json-output.md`.

use std::collections::BTreeMap;

use goqueue::log::{Message, store::LeaseInfo};
use serde::Serialize;
use serde_json::value::RawValue;

use crate::output::json::millis;

#[derive(Serialize)]
pub(super) struct Topics {
    /// All topics that have been used, sorted by name.
    pub(super) topics: Vec<Topic>,
}

#[derive(Serialize)]
pub(super) struct Topic {
    /// The name of the topic.
    pub(super) topic: String,
    /// The number of its partitions.
    pub(super) partitions: u64,
    /// An upper bound for the number of messages: the offsets that the cleanup has not reached yet.
    pub(super) span: u64,
    /// The number of its groups.
    pub(super) groups: u64,
}

#[derive(Serialize)]
pub(super) struct Stats {
    /// The topic.
    pub(super) topic: String,
    /// The number of its messages.
    pub(super) messages: u64,
    /// The size of their payloads.
    pub(super) bytes: u64,
    /// The number of messages that are not visible yet.
    pub(super) delayed: u64,
    /// The age of the oldest message.
    pub(super) oldest_ms: Option<u64>,
    /// The number of its partitions.
    pub(super) partitions: u64,
    /// Its groups, sorted by name.
    pub(super) groups: Vec<GroupLag>,
    /// The number of messages in its dead-letter topic.
    pub(super) dead_letters: u64,
}

#[derive(Serialize)]
pub(super) struct GroupLag {
    /// The name of the group.
    pub(super) group: String,
    /// Its unacked messages over all partitions.
    pub(super) lag: u64,
}

#[derive(Serialize)]
pub(super) struct Messages {
    /// The topic.
    pub(super) topic: String,
    /// The messages, sorted by partition and offset.
    pub(super) messages: Vec<MessageLine>,
    /// The cursor for the next page.
    pub(super) next: Option<String>,
}

#[derive(Serialize)]
pub(super) struct MessageLine {
    /// The id of the message, which is unique within its topic and partition.
    pub(super) id: String,
    /// Its partition key.
    pub(super) partition: String,
    /// Its offset in the partition, from 1.
    pub(super) offset: u64,
    /// When it was published to this topic, by the backend's clock.
    pub(super) published_at: u64,
    /// Its metadata, by name.
    pub(super) metadata: BTreeMap<String, String>,
    /// The payload, if it is JSON.
    pub(super) payload: Option<Box<RawValue>>,
    /// The payload, if it is other text.
    pub(super) text: Option<String>,
    /// The payload in hexadecimal, if it is not text.
    pub(super) hex: Option<String>,
}

impl MessageLine {
    pub(super) fn new(message: &Message) -> Self {
        let payload: Option<Box<RawValue>> = serde_json::from_slice(&message.payload).ok();
        let text = std::str::from_utf8(&message.payload).ok();
        let hex = || hex::encode(&message.payload);

        Self {
            id: message.id.to_string(),
            partition: message.partition.to_string(),
            offset: message.offset,
            published_at: message.published_at,
            metadata: message.metadata.clone(),
            text: text.filter(|_| payload.is_none()).map(str::to_owned),
            hex: text.is_none().then(hex),
            payload,
        }
    }
}

#[derive(Serialize)]
pub(super) struct Published {
    /// The topic.
    pub(super) topic: String,
    /// The partition key of the message.
    pub(super) partition: String,
    /// Its id.
    pub(super) id: String,
    /// Its offset in the partition.
    pub(super) offset: u64,
    /// Whether the partition already had a message with this id, so that nothing was stored.
    pub(super) duplicate: bool,
}

#[derive(Serialize)]
pub(super) struct Shown {
    /// The topic.
    pub(super) topic: String,
    /// The messages with this id, at most one per partition.
    pub(super) messages: Vec<ShownMessage>,
}

#[derive(Serialize)]
pub(super) struct ShownMessage {
    #[serde(flatten)]
    pub(super) message: MessageLine,
    /// The groups that have read but not acked it.
    pub(super) open: Vec<Open>,
}

#[derive(Serialize)]
pub(super) struct Open {
    /// The group.
    pub(super) group: String,
    /// The deliveries so far.
    pub(super) attempts: u32,
    /// The time until it is delivered again.
    pub(super) invisible_for_ms: u64,
    /// Whether later messages of the partition wait for it.
    pub(super) holds_partition: bool,
    /// The error of its last delivery.
    pub(super) last_error: Option<String>,
}

#[derive(Serialize)]
pub(super) struct DeadLetters {
    /// The dead-letter topic.
    pub(super) topic: String,
    /// Its messages, sorted by partition and offset. `requeue` takes their `id`, and their
    /// `metadata` includes the entries that goqueue adds.
    pub(super) dead_letters: Vec<DeadLetter>,
    /// The cursor for the next page.
    pub(super) next: Option<String>,
}

#[derive(Serialize)]
pub(super) struct DeadLetter {
    #[serde(flatten)]
    pub(super) message: MessageLine,
    /// The group that failed to process it. This and the following fields are null if the message
    /// is not a dead letter.
    pub(super) group: Option<String>,
    /// When it last failed.
    pub(super) failed_at: Option<u64>,
    /// The number of its deliveries.
    pub(super) failure_count: Option<u32>,
    /// The last error.
    pub(super) last_error: Option<String>,
    /// Its original topic.
    pub(super) original_topic: Option<String>,
    /// Its original id.
    pub(super) original_id: Option<String>,
    /// Its original offset.
    pub(super) original_offset: Option<u64>,
    /// How often it has been requeued.
    pub(super) requeues: Option<u32>,
}

impl DeadLetter {
    pub(super) fn new(message: &Message) -> Self {
        let facts = message.dead_letter();
        let facts = facts.as_ref();
        Self {
            message: MessageLine::new(message),
            group: facts.map(|facts| facts.group.to_string()),
            failed_at: facts.map(|facts| facts.failed_at),
            failure_count: facts.map(|facts| facts.failure_count),
            last_error: facts.map(|facts| facts.last_error.clone()),
            original_topic: facts.map(|facts| facts.original_topic.to_string()),
            original_id: facts.map(|facts| facts.original_id.to_string()),
            original_offset: facts.map(|facts| facts.original_offset),
            requeues: facts.map(|facts| facts.requeues),
        }
    }
}

#[derive(Serialize)]
pub(super) struct Offsets {
    /// The topic.
    pub(super) topic: String,
    /// The offsets, sorted by group and partition.
    pub(super) offsets: Vec<OffsetLine>,
}

#[derive(Serialize)]
pub(super) struct OffsetLine {
    /// The group.
    pub(super) group: String,
    /// The partition key.
    pub(super) partition: String,
    /// The offset up to which all messages are acked.
    pub(super) acked: u64,
    /// The highest offset that was read.
    pub(super) read: u64,
    /// The latest offset.
    pub(super) latest: u64,
    /// The highest offset that the cleanup has deleted, or 0.
    pub(super) collected: u64,
    /// The number of offsets between `acked` and `latest`.
    pub(super) lag: u64,
}

#[derive(Serialize)]
pub(super) struct Leases {
    /// The leases, sorted by topic, group and partition.
    pub(super) leases: Vec<Lease>,
}

#[derive(Serialize)]
pub(super) struct Lease {
    /// The topic.
    pub(super) topic: String,
    /// The group.
    pub(super) group: String,
    /// The partition key.
    pub(super) partition: String,
    /// The subscriber that has the lease.
    pub(super) subscriber: String,
    /// Identifies this run of the subscriber.
    pub(super) instance: String,
    /// Whether the lease is valid.
    pub(super) held: bool,
    /// The time until it expires, or 0 if it has expired.
    pub(super) expires_in_ms: u64,
    /// The time since it expired, or 0 if it is valid.
    pub(super) expired_for_ms: u64,
}

impl Lease {
    pub(super) fn new(info: &LeaseInfo) -> Self {
        Self {
            topic: info.at.topic.to_string(),
            group: info.at.group.to_string(),
            partition: info.at.partition.to_string(),
            subscriber: info.subscriber.name.to_string(),
            instance: format!("{:016x}", info.subscriber.instance),
            held: info.is_held(),
            expires_in_ms: millis(info.expires_in),
            expired_for_ms: millis(info.expired_for),
        }
    }
}

/// The result of a command that changes something.
#[derive(Serialize)]
pub(super) struct Done {
    /// The topic that was changed.
    pub(super) topic: String,
    /// The number of messages, dead letters, groups, leases or partitions that were changed.
    pub(super) done: u64,
    /// Whether the command was interrupted. The rest is then unchanged.
    pub(super) interrupted: bool,
}

#[derive(Serialize)]
pub(super) struct Reset {
    #[serde(flatten)]
    pub(super) done: Done,
    /// The number of messages after the requested offset that the log has already removed.
    pub(super) gone: u64,
}

#[derive(Serialize)]
pub(super) struct Keep {
    /// The topic.
    pub(super) topic: String,
    /// How long it keeps acked messages.
    pub(super) keep_acked_ms: u64,
}

#[derive(Serialize)]
pub(super) struct Groups {
    /// The topic.
    pub(super) topic: String,
    /// Its groups, sorted by name.
    pub(super) groups: Vec<GroupLine>,
}

#[derive(Serialize)]
pub(super) struct GroupLine {
    /// The name of the group.
    pub(super) group: String,
    /// Its unacked messages over all partitions.
    pub(super) lag: u64,
    /// The number of partitions with a lag.
    pub(super) partitions: u64,
    /// The age of the oldest unacked message, or 0 if there is none.
    pub(super) age_ms: u64,
}
