//! Events for observers of the log.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    names::{GroupName, PartitionKey, TopicName},
    store::GroupLag,
};

/// Observes what a [`Log`](super::Log) does, for metrics. Called from the runtime's own tasks, so
/// implementations must be fast and must not block.
pub trait LogObserver: fmt::Debug + Send + Sync + 'static {
    /// Called after every store call.
    fn store_call(&self, call: &StoreCall);

    /// Called when something happened to messages.
    fn happened(&self, event: &PartitionEvent<'_>);

    /// Called periodically for each partition that this program reads, and once with zeros when it
    /// no longer does.
    fn stands(&self, figures: &PartitionFigures<'_>);

    /// Called periodically in one subscriber of each group, and once with zeros when that
    /// subscriber stops reporting.
    fn group_lag(&self, topic: &TopicName, group: &GroupName, lag: &GroupLag) {
        let _ = (topic, group, lag);
    }

    /// Called when a handler of a [`Consumer`](crate::Consumer) has ended, before its result is
    /// stored.
    fn handled(&self, run: &HandlerRun<'_>) {
        let _ = run;
    }
}

/// One run of a consumer's handler.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct HandlerRun<'a> {
    /// The topic.
    pub topic: &'a TopicName,
    /// The consumer group.
    pub group: &'a GroupName,
    /// What the result of the handler does to the message.
    pub outcome: EventKind,
    /// How long the layers and the handler took.
    pub elapsed: Duration,
}

/// A completed call of one store.
#[derive(Clone, Copy, Debug)]
pub struct StoreCall {
    /// The store.
    pub store: StoreKind,
    /// The operation, such as `acquire`.
    pub operation: &'static str,
    /// The duration of the call.
    pub elapsed: Duration,
    /// Whether it succeeded.
    pub is_ok: bool,
}

/// The stores of a backend, and the transactions across them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StoreKind {
    /// [`MessageStore`](super::store::MessageStore).
    Messages,
    /// [`DeliveryStateStore`](super::store::DeliveryStateStore).
    DeliveryState,
    /// [`OffsetStore`](super::store::OffsetStore).
    Offsets,
    /// [`PartitionLeaseStore`](super::store::PartitionLeaseStore).
    PartitionLeases,
    /// [`SubscriberHeartbeatStore`](super::store::SubscriberHeartbeatStore).
    SubscriberHeartbeats,
    /// [`LogTransactions`](super::store::LogTransactions).
    Transactions,
}

impl StoreKind {
    /// Returns the name used in labels and fields.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Messages => "message",
            Self::DeliveryState => "delivery_state",
            Self::Offsets => "offset",
            Self::PartitionLeases => "partition_lease",
            Self::SubscriberHeartbeats => "subscriber_heartbeat",
            Self::Transactions => "transaction",
        }
    }
}

/// Something that happened to messages of one partition.
#[derive(Clone, Debug)]
pub struct PartitionEvent<'a> {
    /// The topic.
    pub topic: &'a TopicName,
    /// The consumer group; `None` for events of the publisher.
    pub group: Option<&'a GroupName>,
    /// The partition.
    pub partition: &'a PartitionKey,
    /// What happened.
    pub kind: EventKind,
    /// The number of messages.
    pub count: u64,
}

/// What can happen to messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventKind {
    /// Stored.
    Published,
    /// Already in the log.
    Duplicate,
    /// Delivered to the program.
    Delivered,
    /// Acked.
    Acked,
    /// Failed, to be delivered again.
    Nacked,
    /// Postponed.
    Postponed,
    /// Moved to the dead letters.
    DeadLettered,
    /// Failed for good, with dead letters disabled.
    Dropped,
    /// Fetched but returned before delivery.
    Released,
    /// Settled after the lease was lost.
    LeaseLost,
    /// Removed by retention before every group had acked them.
    Expired,
}

impl EventKind {
    /// Returns the name used in labels.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Published => "published",
            Self::Duplicate => "duplicate",
            Self::Delivered => "delivered",
            Self::Acked => "acked",
            Self::Nacked => "nacked",
            Self::Postponed => "postponed",
            Self::DeadLettered => "dead_lettered",
            Self::Dropped => "dropped",
            Self::Released => "released",
            Self::LeaseLost => "lease_lost",
            Self::Expired => "expired",
        }
    }
}

/// The position of one group in a partition.
#[derive(Clone, Debug)]
pub struct PartitionFigures<'a> {
    /// The topic.
    pub topic: &'a TopicName,
    /// The group.
    pub group: &'a GroupName,
    /// The partition.
    pub partition: &'a PartitionKey,
    /// The number of messages that the group has not acked, as in [`GroupLag::lag`].
    pub lag: u64,
    /// The age of the first message that is not acked; zero if there is none.
    pub age: Duration,
}

/// The observers of one log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observers(Arc<[Arc<dyn LogObserver>]>);

impl Observers {
    pub(crate) fn with(&self, observer: impl LogObserver) -> Self {
        let observer: Arc<dyn LogObserver> = Arc::new(observer);
        Self(self.0.iter().cloned().chain([observer]).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn tell(&self, tell: impl Fn(&dyn LogObserver)) {
        for observer in &*self.0 {
            tell(&**observer);
        }
    }
}
