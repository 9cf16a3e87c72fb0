//! The formatting of names and values for the log's statements. These are in `sql/log/`, with one folder
//! per table and one for statements across tables.

use std::fmt::{self, Display, Write};

use bytes::Bytes;
use goqueue_log::{
    GroupName, Message, MessageId, Metadata, PartitionKey, SubscriberName, TopicName,
    store::{OpenMessage, Receipt},
};
use sqlx::mysql::MySqlRow;

use crate::{
    error::Fault,
    row,
    sql::{Hex, joined},
};

/// A topic, group or subscriber as a literal.
pub(crate) struct Word<'a>(&'a str);

impl<'a> From<&'a TopicName> for Word<'a> {
    fn from(name: &'a TopicName) -> Self {
        Self(name.as_str())
    }
}

impl<'a> From<&'a GroupName> for Word<'a> {
    fn from(name: &'a GroupName) -> Self {
        Self(name.as_str())
    }
}

impl<'a> From<&'a SubscriberName> for Word<'a> {
    fn from(name: &'a SubscriberName) -> Self {
        Self(name.as_str())
    }
}

impl Display for Word<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
        if self.0.chars().all(is_plain) {
            return write!(f, "'{}'", self.0);
        }
        // Only rows written manually contain such names.
        write!(f, "_ascii {}", Hex(self.0.as_bytes()))
    }
}

/// Returns a partition key as a literal.
pub(crate) fn key(partition: &PartitionKey) -> Hex<'_> {
    Hex(partition.as_str().as_bytes())
}

/// Returns partition keys, joined with commas.
pub(crate) fn keys<'a>(partitions: impl IntoIterator<Item = &'a PartitionKey>) -> String {
    joined(partitions, ",", |text, partition| {
        write!(text, "{}", key(partition))
    })
}

/// Returns a message id as a literal.
pub(crate) fn id(id: &MessageId) -> Hex<'_> {
    Hex(id.as_str().as_bytes())
}

/// Returns a condition for deliveries, in which consecutive offsets with one receipt form a range.
pub(crate) fn deliveries<'a>(
    deliveries: impl IntoIterator<Item = (&'a PartitionKey, u64, Receipt)>,
) -> String {
    let mut sorted: Vec<_> = deliveries
        .into_iter()
        .map(|(partition, offset, Receipt(receipt))| (partition, receipt, offset))
        .collect();
    sorted.sort_unstable();
    let mut ranges: Vec<(&PartitionKey, u64, u64, u64)> = Vec::new();
    for (partition, receipt, offset) in sorted {
        match ranges.last_mut() {
            Some((p, r, _, last)) if (*p, *r) == (partition, receipt) && offset <= *last + 1 => {
                *last = offset;
            }
            _ => ranges.push((partition, receipt, offset, offset)),
        }
    }
    joined(ranges, " OR ", |text, (partition, receipt, first, last)| {
        let key = key(partition);
        write!(
            text,
            "(partition_key = {key} AND receipt = {receipt} AND `offset` BETWEEN {first} AND {last})"
        )
    })
}

/// Returns a condition for the deliveries of a call.
pub(crate) fn open_messages(messages: &[OpenMessage]) -> String {
    deliveries(
        messages
            .iter()
            .map(|open| (&open.partition, open.offset, open.receipt)),
    )
}

/// Reads the columns of a message.
pub(crate) fn message(row: &MySqlRow) -> Result<Message, Fault> {
    let id: Vec<u8> = row::get(row, "id")?;
    let payload: &[u8] = row::get(row, "payload")?;
    Ok(Message {
        id: MessageId::from_stored(text(id, "message id")?),
        partition: partition(row)?,
        offset: row::get(row, "offset")?,
        payload: Bytes::copy_from_slice(payload),
        metadata: metadata(row)?,
        published_at: row::get(row, "published_at")?,
    })
}

pub(crate) fn partition(row: &MySqlRow) -> Result<PartitionKey, Fault> {
    let key: Vec<u8> = row::get(row, "partition_key")?;
    Ok(PartitionKey::from_stored(text(key, "partition key")?))
}

pub(crate) fn group(row: &MySqlRow) -> Result<GroupName, Fault> {
    let name: String = row::get(row, "consumer_group")?;
    Ok(GroupName::from_stored(name))
}

/// Serializes metadata as a JSON object of strings, or `None` if empty.
pub(crate) fn metadata_bytes(metadata: &Metadata) -> Result<Option<Vec<u8>>, Fault> {
    if metadata.is_empty() {
        return Ok(None);
    }
    let json = serde_json::to_vec(metadata);
    let json =
        json.map_err(|error| Fault::Unusable(format!("failed to encode metadata: {error}")))?;
    Ok(Some(json))
}

fn metadata(row: &MySqlRow) -> Result<Metadata, Fault> {
    let json: Option<&[u8]> = row::get(row, "metadata")?;
    let Some(json) = json else {
        return Ok(Metadata::new());
    };
    serde_json::from_slice(json)
        .map_err(|error| Fault::Corrupt(format!("invalid message metadata: {error}")))
}

fn text(bytes: Vec<u8>, what: &str) -> Result<String, Fault> {
    String::from_utf8(bytes).map_err(|_| Fault::Corrupt(format!("the {what} is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_asks_its_own_table_alone() {
        for (folder, table) in [
            ("messages", "messages"),
            ("deliveries", "delivery_state"),
            ("offsets", "offsets"),
            ("leases", "partition_leases"),
            ("heartbeats", "subscriber_heartbeats"),
        ] {
            let folder = format!("{}/src/sql/log/{folder}", env!("CARGO_MANIFEST_DIR"));
            for file in std::fs::read_dir(folder).unwrap() {
                let path = file.unwrap().path();
                let text = std::fs::read_to_string(&path).unwrap();
                let tables: Vec<_> = text.split("{prefix}_queue_").skip(1).collect();
                assert!(!tables.is_empty(), "{path:?} uses no table");
                for used in tables {
                    assert!(used.starts_with(table), "{path:?} uses another table");
                }
            }
        }
    }

    #[test]
    fn neighbours_are_one_range() {
        let (a, b) = (
            PartitionKey::from_stored("a"),
            PartitionKey::from_stored("b"),
        );
        let (r, s) = (Receipt(1), Receipt(2));
        let text = deliveries([(&b, 2, r), (&a, 3, r), (&a, 1, r), (&a, 2, r), (&a, 4, s)]);
        assert_eq!(
            text,
            "(partition_key = x'61' AND receipt = 1 AND `offset` BETWEEN 1 AND 3) OR \
             (partition_key = x'61' AND receipt = 2 AND `offset` BETWEEN 4 AND 4) OR \
             (partition_key = x'62' AND receipt = 1 AND `offset` BETWEEN 2 AND 2)"
        );
    }

    #[test]
    fn a_name_that_was_written_by_hand_is_no_sql() {
        let name = |text: &'static str| Word(text).to_string();
        assert_eq!(name("orders.v1_dlq"), "'orders.v1_dlq'");
        assert_eq!(name("a'b"), "_ascii x'612762'");
    }
}
