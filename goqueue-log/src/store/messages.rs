//! The interface of the store for messages.

use std::{ops::Range, time::Duration};

use async_trait::async_trait;

use crate::{
    message::Message,
    names::{MessageId, PartitionKey, TopicName},
};
use goqueue_core::{
    driver::{Page, PageRequest},
    error::Result,
};

/// Stores the messages (`queue_messages`): an immutable log that only
/// [`publish`](super::LogTransactions::publish) writes to.
#[async_trait]
pub trait MessageStore: Send + Sync {
    /// Lists messages of a topic by partition and offset, or of one partition by offset, including
    /// those not yet visible.
    ///
    /// # Errors
    /// Fails if the backend cannot be reached. The same applies to every method here.
    async fn list(
        &self,
        topic: &TopicName,
        partition: Option<&PartitionKey>,
        page: PageRequest,
    ) -> Result<Page<Message>>;

    /// Lists up to `limit` messages of a partition from an offset on, including those not yet
    /// visible.
    async fn list_from(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
        limit: usize,
    ) -> Result<Vec<Message>>;

    /// Returns the offsets from the tail to the head of each partition with messages. With `since`,
    /// in milliseconds since the Unix epoch, a range starts after the last message that was
    /// published before that time. The cost must not grow with the partitions without messages.
    async fn ranges(
        &self,
        topic: &TopicName,
        since: Option<u64>,
    ) -> Result<Vec<(PartitionKey, Range<u64>)>>;

    /// Lists up to `limit` messages of a topic, the last published first, after the first `skip`.
    /// Messages with the same time are in descending order of partition and offset. May scan the
    /// whole topic, so it is for administration only.
    async fn newest(&self, topic: &TopicName, skip: usize, limit: usize) -> Result<Vec<Message>>;

    /// Returns every message of a topic with this id, at most one per partition.
    async fn find(&self, topic: &TopicName, id: &MessageId) -> Result<Vec<Message>>;

    /// Returns the size of a topic. May scan the whole topic, so it is for administration only.
    async fn size(&self, topic: &TopicName) -> Result<TopicSize>;
}

/// The size of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicSize {
    /// Number of messages.
    pub messages: u64,
    /// Total size of their payloads in bytes.
    pub bytes: u64,
    /// Messages that are not visible yet.
    pub delayed: u64,
    /// The age of the oldest message.
    pub oldest: Option<Duration>,
}
