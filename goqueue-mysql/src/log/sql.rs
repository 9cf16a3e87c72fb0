//! The formatting of names and values for the log's statements. These are in `sql/log/`, with one
//! folder per table and one for statements across tables.

use std::{
    collections::BTreeMap,
    fmt::{self, Display, Write},
};

use bytes::Bytes;
use goqueue_log::{
    GroupName, Message, MessageId, Metadata, PartitionKey, SubscriberName, TopicName,
    store::{OpenMessage, Receipt},
};
use sqlx::mysql::MySqlRow;

use crate::{
    error::Fault,
    row,
    session::Answer,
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

/// Like `keys`, but returns NULL instead of an empty list, which is not valid SQL.
pub(crate) fn keys_or_null<'a>(partitions: impl IntoIterator<Item = &'a PartitionKey>) -> String {
    let keys = keys(partitions);
    if keys.is_empty() { "NULL".into() } else { keys }
}

/// Returns a message id as a literal.
pub(crate) fn id(id: &MessageId) -> Hex<'_> {
    Hex(id.as_str().as_bytes())
}

/// Returns groups as literals, or NULL if there are none.
pub(crate) fn names(groups: &[GroupName]) -> String {
    let names = joined(groups, ", ", |text, group| {
        write!(text, "{}", Word::from(group))
    });
    if names.is_empty() {
        "NULL".into()
    } else {
        names
    }
}

/// Returns a condition for ranges of offsets, each given by its first and its last one.
///
/// The server compares each row with each alternative. So consecutive ranges are merged, and
/// partitions with the same range share one list.
pub(crate) fn ranges<'a>(ranges: impl IntoIterator<Item = (&'a PartitionKey, u64, u64)>) -> String {
    let mut ranges = Vec::from_iter(ranges);
    ranges.sort_unstable();

    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for run in ranges.chunk_by(|a, b| a.0 == b.0 && b.1 <= a.2 + 1) {
        let (partition, first, _) = run[0];
        let (.., last) = run[run.len() - 1];
        lists.entry((first, last)).or_default().push(partition);
    }

    joined(lists, " OR ", |text, ((first, last), partitions)| {
        write!(text, "(partition_key IN ({})", keys(partitions))?;
        if first == last {
            // A whole key is one lookup, without an estimate of its range.
            return write!(text, " AND `offset` = {first})");
        }
        write!(text, " AND `offset` BETWEEN {first} AND {last})")
    })
}

/// Returns a condition for single messages, with which a statement locks only their rows.
pub(crate) fn places<'a>(places: impl IntoIterator<Item = (&'a PartitionKey, u64)>) -> String {
    whole_keys(places.into_iter().map(|(key, offset)| (key, None, offset)))
}

/// Returns a condition for deliveries, with which a statement locks only their rows.
pub(crate) fn deliveries<'a>(
    deliveries: impl IntoIterator<Item = (&'a PartitionKey, u64, Receipt)>,
) -> String {
    let deliveries = deliveries.into_iter();
    whole_keys(deliveries.map(|(key, offset, receipt)| (key, Some(receipt), offset)))
}

/// Returns a condition that lists each offset, even consecutive offsets. With a range, MariaDB also
/// locks the row after it, which belongs to the next partition key. The subscribers of neighbouring
/// keys would then deadlock.
fn whole_keys<'a>(rows: impl Iterator<Item = (&'a PartitionKey, Option<Receipt>, u64)>) -> String {
    let mut rows = Vec::from_iter(rows);
    rows.sort_unstable();

    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for run in rows.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
        let (partition, receipt, _) = run[0];
        let offsets = Vec::from_iter(run.iter().map(|(.., offset)| *offset));
        lists.entry((receipt, offsets)).or_default().push(partition);
    }

    joined(lists, " OR ", |text, ((receipt, offsets), partitions)| {
        write!(text, "(partition_key IN ({})", keys(partitions))?;
        if let Some(Receipt(receipt)) = receipt {
            write!(text, " AND receipt = {receipt}")?;
        }
        let offsets = joined(offsets, ",", |text, offset| write!(text, "{offset}"));
        write!(text, " AND `offset` IN ({offsets}))")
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

/// Returns the row of a query that always has one.
pub(crate) fn only(answer: &Answer) -> Result<&MySqlRow, Fault> {
    answer
        .rows
        .first()
        .ok_or_else(|| Fault::Unusable("a result is missing".into()))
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
    fn neighbouring_ranges_are_merged_but_deliveries_are_listed() {
        let a = PartitionKey::from_stored("a");
        let b = PartitionKey::from_stored("b");
        let r = Receipt(1);
        let s = Receipt(2);

        let text = deliveries([(&b, 2, r), (&a, 3, r), (&a, 1, r), (&a, 2, r), (&a, 4, s)]);
        assert_eq!(
            text,
            "(partition_key IN (x'61') AND receipt = 1 AND `offset` IN (1,2,3)) OR \
             (partition_key IN (x'62') AND receipt = 1 AND `offset` IN (2)) OR \
             (partition_key IN (x'61') AND receipt = 2 AND `offset` IN (4))"
        );
        assert_eq!(
            ranges([(&b, 1, 2), (&a, 2, 2), (&a, 1, 1)]),
            "(partition_key IN (x'61',x'62') AND `offset` BETWEEN 1 AND 2)"
        );
    }

    #[test]
    fn a_name_that_was_written_by_hand_is_no_sql() {
        let name = |text: &'static str| Word(text).to_string();
        assert_eq!(name("orders.v1_dlq"), "'orders.v1_dlq'");
        assert_eq!(name("a'b"), "_ascii x'612762'");
    }
}
