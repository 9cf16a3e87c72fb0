//! The interface of the store for offsets. `mod.rs` defines head, tail, cursor and watermark.

use std::time::Duration;

use async_trait::async_trait;

use crate::{
    config::StartFrom,
    names::{GroupName, PartitionKey, TopicName},
};
use goqueue_core::error::Result;

/// Stores heads, tails, cursors and watermarks (`queue_offsets`).
#[async_trait]
pub trait OffsetStore: Send + Sync {
    /// Registers a group on a topic, atomically: from then on it holds back collection on every
    /// partition, including later ones. With [`StartFrom::Beginning`] it starts at the oldest
    /// message in the log; with [`StartFrom::End`] after the current heads, and at 1 on later
    /// partitions. A registered group is left unchanged. Returns whether the group is new.
    ///
    /// # Errors
    /// Fails if the backend cannot be reached. The same applies to every method here.
    async fn register(
        &self,
        topic: &TopicName,
        group: &GroupName,
        start_from: StartFrom,
    ) -> Result<bool>;

    /// Lists every partition of a topic with the group's offsets, by key. The cost depends on the
    /// number of partitions, not of messages. For a partition that the group has not read yet,
    /// watermark and cursor are those it was registered with.
    async fn partitions(
        &self,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<Vec<PartitionOffsets>>;

    /// Lists some partitions, in the form of [`partitions`](OffsetStore::partitions).
    async fn partitions_by_key(
        &self,
        topic: &TopicName,
        group: &GroupName,
        keys: &[PartitionKey],
    ) -> Result<Vec<PartitionOffsets>>;

    /// Stores how long a topic keeps messages after every group has acked them.
    async fn set_keep_acked(&self, topic: &TopicName, keep: Duration) -> Result<()>;

    /// Returns how long a topic keeps acked messages, or its
    /// [default](TopicName::default_keep_acked) if no time was stored.
    async fn keep_acked(&self, topic: &TopicName) -> Result<Duration>;

    /// Raises the group's [`revision`](OffsetStore::revision), after an operator has moved the
    /// group or removed messages.
    async fn revise(&self, topic: &TopicName, group: &GroupName) -> Result<()>;

    /// Returns a number that tells subscribers, when it changes, to fetch their buffered messages
    /// again.
    async fn revision(&self, topic: &TopicName, group: &GroupName) -> Result<u64>;

    /// Lists every topic that was ever published or subscribed to, by name.
    async fn topics(&self) -> Result<Vec<TopicInfo>>;

    /// Lists the groups registered on a topic, by name.
    async fn groups(&self, topic: &TopicName) -> Result<Vec<GroupName>>;
}

/// The offsets of a partition and of one group in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOffsets {
    /// The partition.
    pub partition: PartitionKey,
    /// The last assigned offset; 0 if there is none.
    pub head: u64,
    /// The highest collected offset; 0 if there is none.
    pub tail: u64,
    /// The highest offset the group has read; 0 if there is none.
    pub cursor: u64,
    /// The highest offset up to which the group has acked everything; 0 if there is none.
    pub watermark: u64,
}

impl PartitionOffsets {
    /// Returns the number of offsets between the watermark and the head.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.head.saturating_sub(self.watermark.max(self.tail))
    }
}

/// A topic, as returned by [`OffsetStore::topics`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    /// Its name.
    pub topic: TopicName,
    /// Number of partitions.
    pub partitions: u64,
    /// Number of offsets between the tails and the heads: an upper bound for the number of
    /// messages.
    pub span: u64,
    /// Number of groups.
    pub groups: u64,
}

/// The offsets of one group in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffsets {
    /// The group.
    pub group: GroupName,
    /// Its offsets.
    pub offsets: PartitionOffsets,
}
