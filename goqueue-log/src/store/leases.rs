//! The leases of partitions.
//!
//! A subscriber is identified by its name and a random number. So two processes with the same name
//! never share a lease, and a restarted process waits for its former lease to expire.

use std::{fmt, time::Duration};

use async_trait::async_trait;

use super::GroupPartition;
use crate::names::{GroupName, PartitionKey, SubscriberName, TopicName};
use goqueue_core::error::Result;

/// Stores which subscriber may read which partition (`queue_partition_leases`): one per group at a
/// time.
///
/// Each batch takes a constant number of statements.
#[async_trait]
pub trait PartitionLeaseStore: Send + Sync {
    /// Acquires the leases that are free, expired or already the subscriber's, for
    /// `request.duration` from now. Returns the partitions whose lease the subscriber now holds.
    ///
    /// # Errors
    /// Fails if the backend cannot be reached. The same applies to every method here.
    async fn acquire(&self, request: &LeaseRequest) -> Result<Vec<PartitionKey>>;

    /// Renews the subscriber's leases for `request.duration` from now, including expired ones that
    /// were not taken over. Returns the partitions whose lease the subscriber now holds.
    async fn renew(&self, request: &LeaseRequest) -> Result<Vec<PartitionKey>>;

    /// Releases leases that the subscriber holds. Returns the number released.
    async fn release(
        &self,
        topic: &TopicName,
        group: &GroupName,
        subscriber: &SubscriberId,
        partitions: &[PartitionKey],
    ) -> Result<u64>;

    /// Lists the leases of a topic and group, or all leases, by topic, group and partition,
    /// including expired ones.
    async fn list(
        &self,
        topic: Option<&TopicName>,
        group: Option<&GroupName>,
    ) -> Result<Vec<LeaseInfo>>;

    /// Removes a lease, regardless of its holder. Returns whether there was one.
    async fn evict(&self, at: &GroupPartition) -> Result<bool>;
}

/// Identifies one running subscription, even among those of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SubscriberId {
    /// The subscriber's name.
    pub name: SubscriberName,
    /// A random number that fences its leases.
    pub instance: u64,
}

impl fmt::Display for SubscriberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{:016x}", self.name, self.instance)
    }
}

/// A request to acquire or renew leases.
#[derive(Clone, Debug)]
pub struct LeaseRequest {
    /// The topic.
    pub topic: TopicName,
    /// The group.
    pub group: GroupName,
    /// The subscriber.
    pub subscriber: SubscriberId,
    /// The partitions.
    pub partitions: Vec<PartitionKey>,
    /// The duration of the leases.
    pub duration: Duration,
}

/// A lease, as returned by [`PartitionLeaseStore::list`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseInfo {
    /// The leased partition.
    pub at: GroupPartition,
    /// The holder.
    pub subscriber: SubscriberId,
    /// Time until it expires; zero if it has.
    pub expires_in: Duration,
    /// Time since it expired; zero if it has not.
    pub expired_for: Duration,
}

impl LeaseInfo {
    /// Returns whether the lease is still valid.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.expires_in.is_zero()
    }
}
