//! The atomic operations across stores, with their requests and results. `mod.rs` defines the
//! terms.

use std::time::Duration;

use async_trait::async_trait;

use super::{
    Discovered, GroupLag, GroupPartition, OpenMessage, PrefetchRequest, Prefetched, SubscriberId,
};
use crate::{
    message::{Message, Outgoing, Published},
    names::{GroupName, PartitionKey, TopicName},
};
use goqueue_core::error::Result;

/// Operations that must be atomic. Each call takes a constant number of round trips, whatever the
/// size of its batch.
///
/// A failed call may have taken effect. Repeating it is always safe.
#[async_trait]
pub trait LogTransactions: Send + Sync {
    /// Appends up to [`max_messages`](super::LogCapabilities::max_messages) messages. Returns one
    /// result per message, in order; duplicates within the batch are reported as well.
    ///
    /// Offsets of a partition become visible in order and only once committed, however long a
    /// transaction stays open: after reading offset `n`, a reader never encounters a new message
    /// below it.
    ///
    /// # Errors
    /// Fails if nothing was stored or the outcome is unknown. The same applies to every method
    /// here.
    async fn publish(&self, request: &PublishRequest) -> Result<Vec<Published>>;

    /// Fetches messages of several partitions for a group, by offset. Returns results for the first
    /// partitions of the request, in order: for at least one, and for as many as the limits allow.
    /// A partition stays unchanged if the subscriber does not hold a valid lease on it.
    ///
    /// Each message is invisible for `visibility` under `receipt`, and its attempt is incremented.
    /// But a message that times out has spent that attempt only if it was
    /// [confirmed](LogTransactions::confirm), since the program may never have seen it.
    ///
    /// Returns nothing of a partition while an invisible open message blocks it. Otherwise returns
    /// visible open messages and messages after the cursor. A published message that is not visible
    /// yet becomes open with attempt 0 when the cursor passes it. A read that returns fewer
    /// messages than requested moves the cursor to the head, which must be read before the
    /// messages. Open messages whose message was deleted are dropped. The watermark follows. Acked
    /// and invisible messages must neither add cost nor keep others from being fetched.
    ///
    /// With `is_serial`, returns nothing of a partition while an earlier delivery is in flight or
    /// waits for its retry. If such a message is due again, returns only messages that were fetched
    /// before.
    async fn prefetch(&self, request: &PrefetchRequest) -> Result<Vec<Prefetched>>;

    /// Records that prefetched messages are given to the program, so that their attempts count even
    /// if they time out. Returns one result per item, in order.
    async fn confirm(
        &self,
        topic: &TopicName,
        group: &GroupName,
        deliveries: &[OpenMessage],
    ) -> Result<Vec<Settled>>;

    /// Finds up to `limit` partitions that wait for a reader, or returns `None` if the group is not
    /// registered. The cost must not grow with the partitions that the group has finished.
    ///
    /// A partition waits from when its message is published. A settlement other than a release
    /// moves it behind the others that wait. After a fetch that found nothing, the partition is
    /// left out until it changes or one of its messages becomes visible.
    async fn discover(
        &self,
        topic: &TopicName,
        group: &GroupName,
        subscriber: &SubscriberId,
        limit: usize,
    ) -> Result<Option<Discovered>>;

    /// Returns the lag of a registered group.
    async fn lag(&self, topic: &TopicName, group: &GroupName) -> Result<GroupLag>;

    /// Returns the lag of a group in each of these partitions, in order.
    async fn lags(
        &self,
        topic: &TopicName,
        group: &GroupName,
        partitions: &[PartitionKey],
    ) -> Result<Vec<GroupLag>>;

    /// Deletes the offsets of partitions without messages and leases, in which no group has acked
    /// for `idle_for`. A call may examine only some partitions. Returns whether to call again at
    /// once.
    ///
    /// The id of a dead letter is unique only while offsets do not repeat. So a key stays while it
    /// has messages in a topic whose name starts with this topic's, as those for dead letters do.
    async fn forget_keys(&self, topic: &TopicName, idle_for: Duration) -> Result<bool>;

    /// Deletes a group with its offsets, delivery state, leases and heartbeats. Returns whether it
    /// was registered. May take several transactions, of which the first ends the registration.
    async fn delete_group(&self, topic: &TopicName, group: &GroupName) -> Result<bool>;

    /// Returns the partitions leased by a subscriber in which a
    /// [`prefetch`](LogTransactions::prefetch) would return or change something. Called constantly
    /// in place of a fetch, so it must take no locks and cost next to nothing for fully acked
    /// partitions.
    async fn ready(&self, request: &ReadyRequest) -> Result<Vec<PartitionKey>>;

    /// Settles deliveries of one group, each with its own verdict, and moves the watermarks.
    /// Returns one result per item, in order. An item takes effect only if the message is still
    /// under the delivery's receipt; otherwise, and if it was settled before, the result is
    /// [`Settled::Lost`]. Neither a lost lease nor an expired visibility timeout makes a delivery
    /// lost, only a redelivery of the message.
    async fn settle(
        &self,
        topic: &TopicName,
        group: &GroupName,
        settlements: &[Settlement],
    ) -> Result<Vec<Settled>>;

    /// Removes messages that every group of the topic has acked or that retention has expired,
    /// oldest first, about `max` at most. A topic that no group has ever read keeps its messages,
    /// apart from those that retention expires. Acked messages stay for the time that
    /// [`keep_acked`](super::OffsetStore::keep_acked) returns.
    ///
    /// A message that stays does not hold back later messages: they are removed when they have
    /// expired, or when they are acked and the topic keeps no acked messages. That leaves gaps in
    /// the offsets.
    async fn collect(&self, request: &CollectRequest) -> Result<Collected>;

    /// Deletes one message for every group. Returns whether it existed.
    async fn delete(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
    ) -> Result<bool>;

    /// Deletes every message of a topic and its delivery state, and moves tails, cursors and
    /// watermarks to the heads. Topic, groups and offsets are kept. Returns the number of messages
    /// removed.
    async fn purge(&self, topic: &TopicName) -> Result<u64>;

    /// Publishes dead letters back to their original topics, for the group they failed in
    /// ([`marks::requeued`](crate::marks::requeued)), and removes them. Messages that are not
    /// dead letters stay. `offsets` belong to one partition of the dead-letter topic. Returns the
    /// number moved.
    async fn requeue(
        &self,
        letters: &TopicName,
        partition: &PartitionKey,
        offsets: &[u64],
    ) -> Result<u64>;

    /// Sets a group's cursor and watermark in a partition to `to`, clamped to the range from tail
    /// to head, and deletes the delivery state. In-flight deliveries are lost. Returns the new
    /// offset, or `None` if the partition or group does not exist.
    async fn reset(&self, at: &GroupPartition, to: u64) -> Result<Option<u64>>;
}

/// Messages to append.
#[derive(Clone, Debug)]
pub struct PublishRequest {
    /// The topic.
    pub topic: TopicName,
    /// The messages.
    pub messages: Vec<Outgoing>,
    /// How long they stay invisible after publishing.
    pub delay: Duration,
}

/// Identifies one delivery of a message: a random number, new for each fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Receipt(pub u64);

/// A request for the partitions with something to fetch.
#[derive(Clone, Debug)]
pub struct ReadyRequest {
    /// The topic.
    pub topic: TopicName,
    /// The group.
    pub group: GroupName,
    /// The subscriber that holds the leases.
    pub subscriber: SubscriberId,
    /// As in [`PrefetchRequest::is_serial`].
    pub is_serial: bool,
}

/// A fetched message.
#[derive(Clone, Debug)]
pub struct Delivered {
    /// The message.
    pub message: Message,
    /// The number of this delivery, counted from 1.
    pub attempt: u32,
}

/// The outcome of one delivery.
#[derive(Clone, Debug)]
pub struct Settlement {
    /// The message's partition.
    pub partition: PartitionKey,
    /// Its offset.
    pub offset: u64,
    /// The receipt of the delivery.
    pub receipt: Receipt,
    /// What to do with the message.
    pub verdict: Verdict,
}

/// What to do with a message, for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The message is done.
    Ack,
    /// The delivery failed; the message becomes visible after `delay`.
    Retry {
        /// How long it stays invisible.
        delay: Duration,
        /// Why it failed.
        error: Option<String>,
    },
    /// The delivery does not count as an attempt, and the message becomes visible after `delay`.
    /// Until then it blocks its partition.
    Postpone {
        /// How long it stays invisible.
        delay: Duration,
    },
    /// The message was not delivered to the program: the attempt does not count, and it is visible
    /// at once.
    Release,
    /// The message failed for good: a copy becomes a dead letter, and the message is done.
    Dead(Dead),
}

/// How to dead-letter a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dead {
    /// The topic for the copy, which goes to the partition with the same key; see
    /// [`marks::dead_letter`](crate::marks::dead_letter). An existing copy is left unchanged.
    pub topic: TopicName,
    /// The number of deliveries.
    pub attempts: u32,
    /// Why it failed.
    pub error: String,
}

/// Whether a delivery was still the message's latest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    /// It was, and the call took effect.
    Done,
    /// It was not; nothing was changed.
    Lost,
}

/// A request to remove messages.
#[derive(Clone, Debug)]
pub struct CollectRequest {
    /// The topic.
    pub topic: TopicName,
    /// Messages that have been visible for longer than this are removed even if groups have not
    /// read them. `None` keeps them.
    pub retention: Option<Duration>,
    /// About how many messages to remove at most.
    pub max: usize,
}

/// The messages that a collection removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collected {
    /// Messages that every group had acked.
    pub acked: u64,
    /// Messages that retention expired, by partition.
    pub expired: Vec<Expired>,
    /// Whether there may be more to remove.
    pub has_more: bool,
}

/// Messages of a partition that retention expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The partition.
    pub partition: PartitionKey,
    /// The number of messages.
    pub messages: u64,
    /// The groups that had not acked all of them.
    pub groups: Vec<GroupName>,
}
