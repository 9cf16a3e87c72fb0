//! The log's own metadata entries, which mark dead letters and requeued messages.
//!
//! A requeued dead letter is a new message for one group. It names that group, and the other groups
//! ack it automatically. It is stored under a new id, since the log may still have the original,
//! but is delivered with the original id.

use super::{
    message::{Message, Metadata},
    names::{GroupName, MessageId, TopicName},
};

/// The prefix of their names.
pub const PREFIX: &str = "goqueue.";
/// When the last delivery failed, in milliseconds since the Unix epoch.
pub const FAILED_AT: &str = "goqueue.failed_at";
/// How often the message was delivered.
pub const FAILURE_COUNT: &str = "goqueue.failure_count";
/// Why the last delivery failed.
pub const LAST_ERROR: &str = "goqueue.last_error";
/// The original topic.
pub const ORIGINAL_TOPIC: &str = "goqueue.original_topic";
/// The original message id.
pub const ORIGINAL_ID: &str = "goqueue.original_id";
/// The original offset.
pub const ORIGINAL_OFFSET: &str = "goqueue.original_offset";
/// On a dead letter, the group it failed in; on a requeued message, the only group that reads it.
pub const GROUP: &str = "goqueue.consumer_group";
/// How often it was requeued.
pub const REQUEUES: &str = "goqueue.requeues";

/// The entries that only dead letters have.
const OF_DEAD_LETTERS: [&str; 5] = [
    FAILED_AT,
    FAILURE_COUNT,
    LAST_ERROR,
    ORIGINAL_TOPIC,
    ORIGINAL_OFFSET,
];

/// What a dead letter records about its failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterFacts {
    /// When the last delivery failed, in milliseconds since the Unix epoch.
    pub failed_at: u64,
    /// How often the message was delivered.
    pub failure_count: u32,
    /// Why the last delivery failed.
    pub last_error: String,
    /// The original topic.
    pub original_topic: TopicName,
    /// The original message id.
    pub original_id: MessageId,
    /// The original offset.
    pub original_offset: u64,
    /// The group it failed in.
    pub group: GroupName,
    /// How often it had been requeued.
    pub requeues: u32,
}

/// Returns id and metadata of a message's dead letter. For drivers: partition and payload are the
/// message's own. The id is the same each time one failure is stored and unique to that failure: it
/// includes the message's offset, as ids may be published again.
///
/// A dead letter that fails in turn keeps its original topic and the group it failed in there.
#[must_use]
pub fn dead_letter(
    message: &Message,
    topic: &TopicName,
    group: &GroupName,
    attempts: u32,
    error: &str,
    now: u64,
) -> (MessageId, Metadata) {
    let mut metadata = message.metadata.clone();
    let mut set = |name: &str, value: String| metadata.insert(name.to_owned(), value);
    set(FAILED_AT, now.to_string());
    set(FAILURE_COUNT, attempts.to_string());
    set(LAST_ERROR, error.to_owned());

    let original = message.original_id().as_str().to_owned();
    let id = id_of_failure(&original, group, message.offset);
    if message.dead_letter().is_some() {
        return (id, metadata);
    }

    set(ORIGINAL_TOPIC, topic.as_str().to_owned());
    set(ORIGINAL_ID, original);
    set(ORIGINAL_OFFSET, message.offset.to_string());
    set(GROUP, group.as_str().to_owned());
    (id, metadata)
}

fn id_of_failure(original: &str, group: &GroupName, offset: u64) -> MessageId {
    MessageId::from_stored(format!("{original}@{group}:{offset}"))
}

/// Returns topic, id and metadata that requeue a dead letter to its original topic, for only the
/// group it failed in. For drivers: partition and payload stay the same. Returns `None` if the
/// message is not a dead letter.
///
/// The id is unique to the failure in the original topic, so that the message returns once even if
/// several groups dead-lettered its dead letter.
#[must_use]
pub fn requeued(letter: &Message) -> Option<(TopicName, MessageId, Metadata)> {
    let facts = DeadLetterFacts::of(letter)?;

    let mut metadata = letter.metadata.clone();
    for name in OF_DEAD_LETTERS {
        metadata.remove(name);
    }
    let requeues = facts.requeues.saturating_add(1);
    metadata.insert(REQUEUES.into(), requeues.to_string());

    let original = facts.original_id.as_str();
    let id = id_of_failure(original, &facts.group, facts.original_offset);
    Some((facts.original_topic, id, metadata))
}

/// Returns the only group that reads the message, or `None` if all do.
#[must_use]
pub fn only_for(metadata: &Metadata) -> Option<&str> {
    // A dead letter names a group as well, but every group reads it.
    if metadata.contains_key(FAILED_AT) || !metadata.contains_key(REQUEUES) {
        return None;
    }

    metadata.get(GROUP).map(String::as_str)
}

fn requeues(metadata: &Metadata) -> u32 {
    number(metadata, REQUEUES).unwrap_or_default()
}

fn number<T: std::str::FromStr>(metadata: &Metadata, name: &str) -> Option<T> {
    metadata.get(name)?.parse().ok()
}

impl DeadLetterFacts {
    /// Reads the failure from a message's metadata; `None` if it is not a dead letter.
    #[must_use]
    pub fn of(message: &Message) -> Option<Self> {
        let metadata = &message.metadata;
        Some(Self {
            failed_at: number(metadata, FAILED_AT)?,
            failure_count: number(metadata, FAILURE_COUNT)?,
            last_error: metadata.get(LAST_ERROR)?.clone(),
            original_topic: TopicName::new(metadata.get(ORIGINAL_TOPIC)?).ok()?,
            original_id: MessageId::from_stored(metadata.get(ORIGINAL_ID)?.as_str()),
            original_offset: number(metadata, ORIGINAL_OFFSET)?,
            group: GroupName::new(metadata.get(GROUP)?).ok()?,
            requeues: requeues(metadata),
        })
    }
}

impl Message {
    /// Returns the id with which the message was published. A dead letter has an id of its own, and
    /// so has a requeued message in listings.
    #[must_use]
    pub fn original_id(&self) -> MessageId {
        match self.metadata.get(ORIGINAL_ID) {
            Some(id) => MessageId::from_stored(id.as_str()),
            None => self.id.clone(),
        }
    }

    /// Returns the details of the failure if the message is a dead letter.
    #[must_use]
    pub fn dead_letter(&self) -> Option<DeadLetterFacts> {
        DeadLetterFacts::of(self)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::names::PartitionKey;

    fn message(id: MessageId, metadata: Metadata) -> Message {
        Message {
            id,
            partition: PartitionKey::new("p").unwrap(),
            offset: 7,
            payload: Bytes::from_static(b"x"),
            metadata,
            published_at: 1,
        }
    }

    #[test]
    fn a_letter_goes_back_and_dies_again_under_ids_of_its_own() {
        let topic = TopicName::new("orders").unwrap();
        let group = GroupName::new("billing").unwrap();
        let own = Metadata::from([("tenant".to_owned(), "acme".to_owned())]);
        let first = message(MessageId::new("o-1").unwrap(), own.clone());

        let (id, metadata) = dead_letter(&first, &topic, &group, 3, "no", 99);
        assert_eq!(id.as_str(), "o-1@billing:7");

        let letter = message(id, metadata);
        assert_eq!(
            letter.dead_letter(),
            Some(DeadLetterFacts {
                failed_at: 99,
                failure_count: 3,
                last_error: "no".into(),
                original_topic: topic.clone(),
                original_id: first.id.clone(),
                original_offset: 7,
                group: group.clone(),
                requeues: 0,
            })
        );
        assert_eq!(only_for(&letter.metadata), None);

        let (back, id, metadata) = requeued(&letter).unwrap();
        assert_eq!((back, id.as_str()), (topic.clone(), "o-1@billing:7"));
        assert_eq!(only_for(&metadata), Some("billing"));
        assert_eq!(metadata.get("tenant").unwrap(), "acme");
        let again = message(id, metadata);
        assert_eq!(again.dead_letter(), None);

        let again = Message { offset: 9, ..again };
        let (id, metadata) = dead_letter(&again, &topic, &group, 1, "no", 100);
        assert_eq!(id.as_str(), "o-1@billing:9");
        let (_, id, metadata) = requeued(&message(id, metadata)).unwrap();
        assert_eq!(id.as_str(), "o-1@billing:9");
        assert_eq!(metadata.get(REQUEUES).unwrap(), "2");
    }

    #[test]
    fn a_letter_that_dies_in_turn_goes_back_to_the_first_topic() {
        let name = |text| TopicName::new(text).unwrap();
        let group = |text| GroupName::new(text).unwrap();
        let first = message(MessageId::new("o-1").unwrap(), Metadata::new());
        let (id, metadata) = dead_letter(&first, &name("orders"), &group("billing"), 3, "no", 99);
        let letter = message(id, metadata);

        let readers = group("readers");
        let (id, metadata) = dead_letter(&letter, &name("orders_dlq"), &readers, 2, "nor I", 100);
        assert_eq!(id.as_str(), "o-1@readers:7");

        let letter = message(id, metadata);
        let facts = letter.dead_letter().unwrap();
        assert_eq!((facts.failure_count, &*facts.last_error), (2, "nor I"));

        let (back, id, metadata) = requeued(&letter).unwrap();
        assert_eq!((back, id.as_str()), (name("orders"), "o-1@billing:7"));
        assert_eq!(only_for(&metadata), Some("billing"));
    }

    #[test]
    fn an_ordinary_message_is_no_letter() {
        let plain = message(MessageId::new("o-1").unwrap(), Metadata::new());
        assert_eq!(plain.dead_letter(), None);
        assert!(requeued(&plain).is_none());
        assert_eq!(only_for(&plain.metadata), None);
    }
}
