//! An index of partitions by time, so that no call has to visit finished partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};

use crate::PartitionKey;

pub(super) type Entry = (Duration, PartitionKey);

/// Partitions with one time each.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    times: BTreeMap<PartitionKey, Duration>,
    entries: BTreeSet<Entry>,
}

impl Timeline {
    /// Sets the time of a partition. `None` removes the partition.
    pub(super) fn set(&mut self, key: &PartitionKey, time: Option<Duration>) {
        if let Some(old) = self.times.remove(key) {
            self.entries.remove(&(old, key.clone()));
        }
        if let Some(time) = time {
            self.times.insert(key.clone(), time);
            self.entries.insert((time, key.clone()));
        }
    }

    /// Sets the time of a partition, unless it has an earlier one.
    pub(super) fn lower(&mut self, key: &PartitionKey, time: Duration) {
        if self.times.get(key).is_none_or(|old| *old > time) {
            self.set(key, Some(time));
        }
    }

    pub(super) fn time(&self, key: &PartitionKey) -> Option<Duration> {
        self.times.get(key).copied()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &PartitionKey> {
        self.times.keys()
    }

    /// Returns the entries that follow `after` and whose time is at most `until`, in order.
    pub(super) fn between(
        &self,
        after: Option<Entry>,
        until: Duration,
    ) -> impl Iterator<Item = &Entry> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let entries = self.entries.range((start, Bound::Unbounded));
        entries.take_while(move |(time, _)| *time <= until)
    }
}
