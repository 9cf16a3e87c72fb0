//! All data of a log in memory: topics, leases and heartbeats.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use crate::{
    GroupName, PartitionKey, TopicName,
    store::{GroupPartition, PartitionOffsets, SubscriberId},
};

use super::{
    partition::Partition,
    reader::Reader,
    timeline::{Entry, Timeline},
};

/// The state of a log. Times are durations since its creation.
#[derive(Debug)]
pub(super) struct State {
    created: Instant,
    /// The start of the current call.
    pub(super) now: Duration,
    /// The same in milliseconds since the Unix epoch.
    pub(super) unix_millis: u64,
    pub(super) topics: BTreeMap<TopicName, Topic>,
    pub(super) leases: BTreeMap<GroupPartition, Lease>,
    pub(super) heartbeats: BTreeMap<(TopicName, GroupName, SubscriberId), Duration>,
}

#[derive(Debug, Default)]
pub(super) struct Topic {
    pub(super) partitions: BTreeMap<PartitionKey, Partition>,
    /// The groups, with their position in each partition they have read.
    pub(super) groups: BTreeMap<GroupName, BTreeMap<PartitionKey, Reader>>,
    /// For each group, the partitions with a lag, by the time from which they need a reader.
    pub(super) pending: BTreeMap<GroupName, Timeline>,
    /// The partitions with messages, by [`Partition::kept_since`].
    pub(super) stored: Timeline,
    /// The last entry of `stored` that the running collection has finished.
    pub(super) collected_to: Option<Entry>,
    pub(super) keep_acked: Option<Duration>,
    pub(super) revisions: BTreeMap<GroupName, u64>,
}

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) subscriber: SubscriberId,
    pub(super) until: Duration,
}

impl State {
    pub(super) fn new() -> Self {
        Self {
            created: Instant::now(),
            now: Duration::ZERO,
            unix_millis: 0,
            topics: BTreeMap::new(),
            leases: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
        }
    }

    pub(super) fn tick(&mut self) {
        self.now = self.created.elapsed();
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        self.unix_millis = since.as_millis().try_into().unwrap_or(u64::MAX);
    }

    /// Returns the topic, which is created if needed.
    pub(super) fn topic(&mut self, name: &TopicName) -> &mut Topic {
        self.topics.entry(name.clone()).or_default()
    }

    pub(super) fn partition(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
    ) -> Option<&Partition> {
        self.topics.get(topic)?.partitions.get(partition)
    }

    pub(super) fn reader(&self, at: &GroupPartition) -> Option<&Reader> {
        let readers = self.topics.get(&at.topic)?.groups.get(&at.group)?;
        readers.get(&at.partition)
    }
}

impl Topic {
    pub(super) fn offsets(
        &self,
        group: &GroupName,
        key: &PartitionKey,
    ) -> Option<PartitionOffsets> {
        let partition = self.partitions.get(key)?;
        let reader = self.groups.get(group).and_then(|readers| readers.get(key));

        Some(PartitionOffsets {
            partition: key.clone(),
            head: partition.head,
            tail: partition.tail,
            cursor: reader.map(|reader| reader.cursor).unwrap_or_default(),
            watermark: self.watermark(group, key),
        })
    }

    /// Records that a partition needs a reader of the group from `time` on, if it has a lag.
    pub(super) fn set_pending(&mut self, group: &GroupName, key: &PartitionKey, time: Duration) {
        let lags = self.offsets(group, key).is_some_and(|o| o.lag() > 0);
        if let Some(pending) = self.pending.get_mut(group) {
            pending.set(key, lags.then_some(time));
        }
    }

    /// Calls `set_pending` for every group.
    pub(super) fn set_pending_for_all(&mut self, key: &PartitionKey, time: Duration) {
        for group in Vec::from_iter(self.groups.keys().cloned()) {
            self.set_pending(&group, key, time);
        }
    }

    /// Returns a group's watermark in a partition, or 0 if it has not read it.
    pub(super) fn watermark(&self, group: &GroupName, partition: &PartitionKey) -> u64 {
        let reader = self
            .groups
            .get(group)
            .and_then(|readers| readers.get(partition));
        reader.map(Reader::watermark).unwrap_or_default()
    }
}
