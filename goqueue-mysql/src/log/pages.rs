//! Reads the partitions that have messages page by page, and changes many rows of offsets at once.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt::Display,
};

use goqueue_log::{GroupName, PartitionKey, TopicName};
use parking_lot::Mutex;

use super::{
    Inner,
    sql::{self, Word, key, keys},
};
use crate::{
    error::Fault,
    row,
    session::Answer,
    sql::{Message as Text, sql},
};

/// The number of partitions per page.
pub(super) const PAGE: usize = 500;
/// The group of a partition's own row, as a literal.
pub(super) const OWN: &str = "''";

/// A partition with messages.
pub(super) struct Stored {
    pub(super) partition: PartitionKey,
    pub(super) head: u64,
    pub(super) tail: u64,
    /// The head that all groups have been told.
    pub(super) announced: u64,
    /// Every group had acked up to this offset at the time `kept_since`.
    pub(super) kept: u64,
    pub(super) kept_since: u64,
    pending: u64,
}

/// A position in the index `pending`.
pub(super) type Position = (u64, PartitionKey);

impl Stored {
    pub(super) fn page(answer: &Answer) -> Result<Vec<Self>, Fault> {
        let stored = |found| {
            Ok(Self {
                partition: sql::partition(found)?,
                head: row::get(found, "last_offset")?,
                tail: row::get(found, "done_offset")?,
                announced: row::get(found, "announced_offset")?,
                kept: row::get::<Option<u64>>(found, "kept_offset")?.unwrap_or_default(),
                kept_since: row::get(found, "since")?,
                pending: row::get(found, "pending")?,
            })
        };

        answer.rows.iter().map(stored).collect()
    }

    /// Returns where the page after this one starts, if there is one.
    pub(super) fn next(page: &[Self]) -> Option<Position> {
        page.get(PAGE - 1)
            .map(|last| (last.pending, last.partition.clone()))
    }
}

/// A pass over the partitions of a topic that takes several calls.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Scan {
    Collect(TopicName),
    Forget(TopicName),
    /// Its position is the offset and the key of a message.
    Sweep(TopicName),
    Announce(TopicName),
    /// For a group that was registered at this time.
    AnnounceAll(TopicName, GroupName, u64),
}

/// Where the passes of this process continue.
#[derive(Default)]
pub(super) struct Scans(Mutex<HashMap<Scan, Position>>);

impl Scans {
    pub(super) fn position(&self, scan: &Scan) -> Option<Position> {
        self.0.lock().get(scan).cloned()
    }

    /// Moves a pass beyond a page. Returns whether another page follows.
    pub(super) fn advance(&self, scan: Scan, page: &[Stored]) -> bool {
        self.move_to(scan, Stored::next(page))
    }

    /// Sets where a pass continues, or ends it. Returns whether it continues.
    pub(super) fn move_to(&self, scan: Scan, next: Option<Position>) -> bool {
        let continues = next.is_some();
        match next {
            Some(next) => self.0.lock().insert(scan, next),
            None => self.0.lock().remove(&scan),
        };
        continues
    }
}

/// The group and the key of a row of offsets.
pub(super) type RowId<'a> = (&'a str, &'a [u8]);

/// Returns a column of rows of offsets, by group and key.
pub(super) fn by_row<'a>(
    answer: &'a Answer,
    column: &str,
) -> Result<HashMap<RowId<'a>, u64>, Fault> {
    let entry = |found| {
        let id = (
            row::get(found, "consumer_group")?,
            row::get(found, "partition_key")?,
        );
        Ok((id, row::get(found, column)?))
    };
    answer.rows.iter().map(entry).collect()
}

pub(super) fn row_id<'a>(group: &'a str, partition: &'a PartitionKey) -> RowId<'a> {
    (group, partition.as_str().as_bytes())
}

/// Returns the rows that [`Inner::put_try_lock`] has locked.
pub(super) fn locked(answer: &Answer) -> Result<HashSet<RowId<'_>>, Fault> {
    let id = |found| {
        Ok((
            row::get(found, "consumer_group")?,
            row::get(found, "partition_key")?,
        ))
    };
    answer.rows.iter().map(id).collect()
}

impl Inner {
    /// Adds a query for a page of the partitions whose `pending` is at most `until`.
    pub(super) fn put_page(
        &self,
        text: &mut Text,
        topic: &TopicName,
        after: Option<Position>,
        until: u64,
    ) -> usize {
        let after = after.map_or_else(String::new, |(pending, last)| {
            let key = key(&last);
            format!("AND (pending > {pending} OR (pending = {pending} AND partition_key > {key}))")
        });

        text.add(sql!(
            "log/offsets/stored",
            self.prefix(),
            by_pending = self.by_pending(),
            topic = Word::from(topic),
            at = until,
            after = after,
            limit = PAGE
        ))
    }

    /// Adds a statement that locks the rows of `groups` in some partitions, except locked ones.
    pub(super) fn put_try_lock(
        &self,
        text: &mut Text,
        topic: &TopicName,
        groups: impl Display,
        partitions: &str,
    ) -> usize {
        text.add(sql!(
            "log/offsets/try_lock",
            self.prefix(),
            topic = Word::from(topic),
            groups = groups,
            partitions = partitions
        ))
    }

    /// Adds statements that change the rows of `groups`. Partitions with the same value share a
    /// statement.
    pub(super) fn put_updates<'a>(
        &self,
        text: &mut Text,
        topic: &TopicName,
        groups: impl Display,
        values: impl IntoIterator<Item = (&'a PartitionKey, u64)>,
        changes: impl Fn(u64) -> String,
    ) {
        let mut same = BTreeMap::<_, Vec<_>>::new();
        for (partition, value) in values {
            same.entry(value).or_default().push(partition);
        }

        for (value, partitions) in same {
            text.add(sql!(
                "log/offsets/update",
                self.prefix(),
                topic = Word::from(topic),
                groups = groups,
                partitions = keys(partitions),
                changes = changes(value)
            ));
        }
    }
}
