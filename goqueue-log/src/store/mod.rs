//! The interface of a log backend: five stores and the transactions across them.
//!
//! Each store manages one kind of record and queries only that. Stores return errors and never log;
//! the runtime measures and logs, in the same way for every backend. Operations that must be atomic
//! across stores are in [`LogTransactions`].
//!
//! Times are the backend's: delays are passed as durations and rounded up to the backend's
//! granularity, so nothing is due early. Delays that do not fit saturate.
//!
//! # The records
//!
//! - Per partition: its **head**, the last assigned offset, and its **tail**, the highest collected
//!   offset. Offsets start at 1 and are never reused.
//! - Per partition and group: the **cursor**, the highest offset read, and the **watermark**, the
//!   highest offset up to which everything is acked.
//! - Per partition, group and **open** message (read and not acked): its attempt, the time it
//!   becomes visible again, the receipt of its last delivery, and whether it blocks its partition.
//!   Acking removes the record, so `watermark = (lowest open offset) - 1`, or the cursor when
//!   nothing is open. No query's cost grows with the number of acked messages, and a stuck
//!   message does not keep later ones from being acked.
//!
//! # Receipts
//!
//! Each fetch has a random [`Receipt`], which is stored with its messages. Settling with another
//! receipt changes nothing. Settling with the latest one works even after the lease or the
//! visibility timeout has expired, unless the message was delivered again. So a lease is needed to
//! fetch, but not to settle.

mod deliveries;
mod heartbeats;
mod leases;
mod messages;
mod offsets;
mod reading;
mod transactions;

use std::{any::Any, fmt};

use async_trait::async_trait;

pub use deliveries::{DeliveryState, DeliveryStateStore, OpenMessage};
pub use heartbeats::{Heartbeat, SubscriberHeartbeatStore};
pub use leases::{LeaseInfo, LeaseRequest, PartitionLeaseStore, SubscriberId};
pub use messages::{MessageStore, TopicSize};
pub use offsets::{GroupOffsets, OffsetStore, PartitionOffsets, TopicInfo};
pub use reading::{Discovered, GroupLag, PrefetchPartition, PrefetchRequest, Prefetched};
pub use transactions::{
    CollectRequest, Collected, Dead, Delivered, Expired, LogTransactions, PublishRequest,
    ReadyRequest, Receipt, Settled, Settlement, Verdict,
};

use goqueue_core::{Config, error::Result};

use super::names::{GroupName, PartitionKey, TopicName};

/// A log backend, shared by every handle and subscription of a program.
#[async_trait]
pub trait LogBackend: Any + fmt::Debug + Send + Sync {
    /// Returns the backend's capabilities, which never change.
    fn capabilities(&self) -> &LogCapabilities;

    /// Returns the configuration with which the backend was connected, for
    /// [`Log::new`](crate::Log::new). A wrapper passes it on.
    fn config(&self) -> Option<Config> {
        None
    }

    /// Returns the message store.
    fn messages(&self) -> &dyn MessageStore;

    /// Returns the store of delivery state.
    fn deliveries(&self) -> &dyn DeliveryStateStore;

    /// Returns the store of heads, tails, cursors and watermarks.
    fn offsets(&self) -> &dyn OffsetStore;

    /// Returns the store of partition leases.
    fn leases(&self) -> &dyn PartitionLeaseStore;

    /// Returns the store of subscriber heartbeats.
    fn heartbeats(&self) -> &dyn SubscriberHeartbeatStore;

    /// Returns the operations across stores.
    fn transactions(&self) -> &dyn LogTransactions;

    /// Checks that the backend is reachable.
    ///
    /// # Errors
    /// The reason why it is not.
    async fn ping(&self) -> Result<()>;

    /// Rejects new calls and waits for those in flight.
    ///
    /// # Errors
    /// Fails if the connection cannot be closed cleanly.
    async fn close(&self) -> Result<()>;
}

impl dyn LogBackend {
    /// Returns the concrete backend, for calls that only it has. `None` if it is another type.
    #[must_use]
    pub fn downcast_ref<B: LogBackend>(&self) -> Option<&B> {
        let backend: &dyn Any = self;
        backend.downcast_ref()
    }
}

/// The capabilities of a log backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogCapabilities {
    /// The driver's name, which is also its URL scheme and its Cargo feature.
    pub driver: &'static str,
    /// Whether messages outlive the process.
    pub durable: bool,
    /// The most messages per [`publish`](LogTransactions::publish).
    pub max_messages: usize,
    /// The largest total size of one publish in bytes, by
    /// [`Outgoing::size`](super::Outgoing::size). A single message may still be as large as
    /// [`max_payload`](LogCapabilities::max_payload).
    pub max_bytes: usize,
    /// The largest size of one message in bytes, by [`Outgoing::size`](super::Outgoing::size).
    pub max_payload: usize,
    /// Whether messages can be published in the caller's own transaction.
    pub transactional_publish: bool,
}

/// A partition of a topic, as read by one group.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GroupPartition {
    /// The topic.
    pub topic: TopicName,
    /// The group.
    pub group: GroupName,
    /// The partition.
    pub partition: PartitionKey,
}

impl fmt::Display for GroupPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} for {}", self.topic, self.partition, self.group)
    }
}
