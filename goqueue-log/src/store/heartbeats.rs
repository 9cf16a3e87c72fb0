//! The interface of the store for the heartbeats of subscribers.

use std::time::Duration;

use async_trait::async_trait;

use super::SubscriberId;
use crate::names::{GroupName, TopicName};
use goqueue_core::error::Result;

/// Stores the heartbeats of subscribers (`queue_subscriber_heartbeats`), per topic and group.
#[async_trait]
pub trait SubscriberHeartbeatStore: Send + Sync {
    /// Records a heartbeat that is valid for `valid_for` from now.
    ///
    /// # Errors
    /// Fails if the backend cannot be reached. The same applies to every method here.
    async fn beat(
        &self,
        topic: &TopicName,
        group: &GroupName,
        subscriber: &SubscriberId,
        valid_for: Duration,
    ) -> Result<()>;

    /// Lists the subscribers of a group by name and instance, including those whose heartbeat has
    /// expired; see [`Heartbeat::is_alive`].
    async fn list(&self, topic: &TopicName, group: &GroupName) -> Result<Vec<Heartbeat>>;

    /// Removes a subscriber.
    async fn remove(
        &self,
        topic: &TopicName,
        group: &GroupName,
        subscriber: &SubscriberId,
    ) -> Result<()>;

    /// Removes the subscribers of a group whose heartbeat expired at least `dead_for` ago. Returns
    /// them.
    async fn purge(
        &self,
        topic: &TopicName,
        group: &GroupName,
        dead_for: Duration,
    ) -> Result<Vec<SubscriberId>>;
}

/// The last heartbeat of a subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The subscriber.
    pub subscriber: SubscriberId,
    /// Whether the heartbeat is still valid.
    pub is_alive: bool,
}
