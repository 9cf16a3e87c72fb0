//! Requests and results of the calls that cover many partitions of one group.

use std::time::Duration;

use super::{Delivered, GroupPartition, Receipt, SubscriberId};
use crate::names::{GroupName, PartitionKey, TopicName};

/// A request of [`prefetch`](super::LogTransactions::prefetch).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PrefetchRequest {
    /// The topic.
    pub topic: TopicName,
    /// The group.
    pub group: GroupName,
    /// The subscriber that holds the leases.
    pub subscriber: SubscriberId,
    /// The partitions, in the order in which they are served.
    pub partitions: Vec<PrefetchPartition>,
    /// The most messages to return in all.
    pub max_messages: usize,
    /// The most bytes of payloads and metadata to return in all. The first message may be larger.
    pub max_bytes: usize,
    /// How long the messages stay invisible.
    pub visibility: Duration,
    /// Whether no message may overtake another of its partition.
    pub is_serial: bool,
    /// The receipt to settle them with.
    pub receipt: Receipt,
}

/// One partition of a [`PrefetchRequest`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PrefetchPartition {
    /// The partition.
    pub partition: PartitionKey,
    /// The most messages to return from it.
    pub max: usize,
    /// Whether an earlier reader may still have messages of it. If so, nothing is returned until
    /// all fetched messages are settled or have timed out.
    pub is_takeover: bool,
}

impl PrefetchRequest {
    /// Creates a request for up to `max` messages of one partition, of any size and not serial.
    /// Subscriptions build their own requests, so this is for the tests of a backend.
    #[must_use]
    pub fn of_partition(
        at: &GroupPartition,
        subscriber: &SubscriberId,
        max: usize,
        visibility: Duration,
        receipt: Receipt,
    ) -> Self {
        Self {
            topic: at.topic.clone(),
            group: at.group.clone(),
            subscriber: subscriber.clone(),
            partitions: vec![PrefetchPartition {
                partition: at.partition.clone(),
                max,
                is_takeover: false,
            }],
            max_messages: usize::MAX,
            max_bytes: usize::MAX,
            visibility,
            is_serial: false,
            receipt,
        }
    }
}

/// The result of [`prefetch`](super::LogTransactions::prefetch) for one partition.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Prefetched {
    /// The messages, by offset.
    pub messages: Vec<Delivered>,
    /// For each message, how many of its earlier fetches have timed out.
    pub timeouts: Vec<u32>,
    /// For each message, whether its last fetch has timed out after it was confirmed, so that the
    /// program had it then.
    pub interrupted: Vec<bool>,
    /// Whether the partition may have more to fetch.
    pub has_more: bool,
    /// Whether the lease is not valid, so that nothing was changed.
    pub is_lease_lost: bool,
}

/// The result of [`discover`](super::LogTransactions::discover).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Discovered {
    /// Partitions that may have something to fetch and have no valid lease. The one that has waited
    /// longest is first.
    pub waiting: Vec<PartitionKey>,
    /// The number of valid leases that the group's other subscribers hold.
    pub leased_by_others: usize,
    /// How many of those partitions have messages to fetch or in flight.
    pub busy_at_others: usize,
    /// Whether the backend has not examined all new messages yet, so that the call should be
    /// repeated at once.
    pub is_partial: bool,
}

/// How far a group is behind, in all partitions of a topic or in one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupLag {
    /// The number of messages that the group has not acked. A delayed message is left out from when
    /// a subscriber has seen it until it becomes visible.
    pub lag: u64,
    /// The number of partitions with a lag.
    pub partitions: u64,
    /// For how long the oldest of these messages has waited; zero if there is none.
    pub age: Duration,
}
