//! The interface of the store for delivery state.

use std::time::Duration;

use async_trait::async_trait;

use super::{GroupPartition, Receipt, Settled};
use crate::names::{GroupName, PartitionKey, TopicName};
use goqueue_core::error::Result;

/// Stores messages that are read and not acked (`queue_delivery_state`), per group.
#[async_trait]
pub trait DeliveryStateStore: Send + Sync {
    /// Extends the invisibility of each delivery to `by` from now and changes nothing else. A
    /// delivery whose receipt is not the message's latest is [`Settled::Lost`]. Returns one result
    /// per item, in order, with a constant number of statements.
    ///
    /// # Errors
    /// Fails if the backend cannot be reached. The same applies to every method here.
    async fn extend(
        &self,
        topic: &TopicName,
        group: &GroupName,
        deliveries: &[OpenMessage],
        by: Duration,
    ) -> Result<Vec<Settled>>;

    /// Returns the state of a message in every group that has read it and not acked it.
    async fn of_message(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
    ) -> Result<Vec<(GroupName, DeliveryState)>>;

    /// Returns the first `limit` open messages of a partition, by offset.
    async fn open(&self, at: &GroupPartition, limit: usize) -> Result<Vec<DeliveryState>>;

    /// Makes the messages visible that wait for a retry in a group, and returns their number.
    /// Delayed and postponed messages, and those in flight, stay as they are.
    async fn retry_now(&self, topic: &TopicName, group: &GroupName) -> Result<u64>;
}

/// One delivery of a message to a group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OpenMessage {
    /// The message's partition.
    pub partition: PartitionKey,
    /// Its offset.
    pub offset: u64,
    /// The receipt of the delivery.
    pub receipt: Receipt,
}

/// The state of a message that a group has read and not acked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryState {
    /// The message's offset.
    pub offset: u64,
    /// Deliveries so far, without released, postponed and unconfirmed ones.
    pub attempt: u32,
    /// How long it stays invisible; zero if it is visible.
    pub invisible_for: Duration,
    /// Whether it blocks its partition until then.
    pub is_holding: bool,
    /// Why the last delivery failed.
    pub last_error: Option<String>,
}
