//! Administrative calls.

use std::{collections::HashMap, time::Duration};

use super::{
    backend::Backend,
    config::{LONGEST, require},
    message::Message,
    names::{GroupName, MessageId, PartitionKey, TopicName},
    observe::StoreKind,
    store::{
        DeliveryState, GroupLag, GroupOffsets, GroupPartition, LeaseInfo, PartitionOffsets,
        TopicInfo, TopicSize,
    },
};
use goqueue_core::{
    driver::{Page, PageRequest},
    error::{Error, Result},
};

/// How many messages or partitions one call covers.
pub(crate) const STEP: usize = 500;

/// Inspects and administers a log. Dead letters are ordinary messages in a topic of their own, so
/// the calls for topics work on them too.
#[derive(Clone, Debug)]
pub struct LogAdmin(pub(super) Backend);

/// Statistics of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicStats {
    /// The topic.
    pub topic: TopicName,
    /// Number and size of its messages.
    pub size: TopicSize,
    /// How many partitions it has.
    pub partitions: u64,
    /// The groups that read it, by name, each with its lag over all partitions.
    pub groups: Vec<(GroupName, u64)>,
    /// Dead letters in its dead-letter topic.
    pub dead_letters: u64,
}

/// A message and its delivery state in the groups that have not acked it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageDetails {
    /// The message.
    pub message: Message,
    /// The groups that have read it and not acked it.
    pub open: Vec<(GroupName, DeliveryState)>,
}

/// Selects dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Letters {
    /// All dead letters that the topic has at the start of the call.
    All,
    /// Those with these ids, as for [`LogAdmin::message`]; unknown ids are ignored.
    Ids(Vec<MessageId>),
}

impl LogAdmin {
    /// Lists every topic, by name.
    ///
    /// # Errors
    /// Fails if the backend cannot be reached. The same applies to every method here.
    pub async fn topics(&self) -> Result<Vec<TopicInfo>> {
        let call = self.0.inner.offsets().topics();
        self.0.timed(StoreKind::Offsets, "topics", call).await
    }

    /// Returns the statistics of a topic. May scan the whole topic.
    pub async fn stats(&self, topic: &TopicName, dead_letters: &TopicName) -> Result<TopicStats> {
        let messages = self.0.inner.messages();
        let call = messages.size(topic);
        let size = self.0.timed(StoreKind::Messages, "size", call).await?;
        let call = messages.size(dead_letters);
        let letters = self.0.timed(StoreKind::Messages, "size", call).await?;

        let topics = self.topics().await?;
        let info = topics.into_iter().find(|info| info.topic == *topic);
        let groups = self.groups(topic).await?.into_iter();
        Ok(TopicStats {
            topic: topic.clone(),
            size,
            partitions: info.map(|info| info.partitions).unwrap_or_default(),
            groups: groups.map(|(group, sum)| (group, sum.lag)).collect(),
            dead_letters: letters.messages,
        })
    }

    /// Lists messages of a topic by partition and offset, or those of one partition.
    pub async fn messages(
        &self,
        topic: &TopicName,
        partition: Option<&PartitionKey>,
        page: PageRequest,
    ) -> Result<Page<Message>> {
        let call = self.0.inner.messages().list(topic, partition, page);
        self.0.timed(StoreKind::Messages, "list", call).await
    }

    /// Returns the messages of a topic with this id, at most one per partition, with their delivery
    /// states.
    pub async fn message(&self, topic: &TopicName, id: &MessageId) -> Result<Vec<MessageDetails>> {
        let found = self.find(topic, id).await?;

        let mut details = Vec::with_capacity(found.len());
        for message in found {
            let store = self.0.inner.deliveries();
            let call = store.of_message(topic, &message.partition, message.offset);
            let open = self
                .0
                .timed(StoreKind::DeliveryState, "of_message", call)
                .await?;
            details.push(MessageDetails { message, open });
        }

        Ok(details)
    }

    async fn find(&self, topic: &TopicName, id: &MessageId) -> Result<Vec<Message>> {
        let call = self.0.inner.messages().find(topic, id);
        self.0.timed(StoreKind::Messages, "find", call).await
    }

    /// Deletes one message for every group, read or not. Returns whether it existed.
    pub async fn delete_message(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
    ) -> Result<bool> {
        let call = self.0.inner.transactions().delete(topic, partition, offset);
        let existed = self
            .0
            .timed(StoreKind::Transactions, "delete", call)
            .await?;

        if existed {
            self.revise_all(topic).await?;
        }
        Ok(existed)
    }

    /// Deletes every message of a topic for every group, read or not. Groups and offsets are kept.
    /// Returns the number removed.
    pub async fn purge_topic(&self, topic: &TopicName) -> Result<u64> {
        let call = self.0.inner.transactions().purge(topic);
        let removed = self.0.timed(StoreKind::Transactions, "purge", call).await?;
        self.revise_all(topic).await?;
        Ok(removed)
    }

    /// Tells the subscribers of a group to drop the messages that they have fetched ahead.
    pub(crate) async fn revise(&self, topic: &TopicName, group: &GroupName) -> Result<()> {
        let call = self.0.inner.offsets().revise(topic, group);
        self.0.timed(StoreKind::Offsets, "revise", call).await
    }

    async fn revise_all(&self, topic: &TopicName) -> Result<()> {
        let call = self.0.inner.offsets().groups(topic);
        for group in self.0.timed(StoreKind::Offsets, "groups", call).await? {
            self.revise(topic, &group).await?;
        }
        Ok(())
    }

    /// Keeps the messages of a topic for at least `keep` after every group has acked them, for new
    /// groups and for replays. The default is [a week](TopicName::default_keep_acked), and zero keeps
    /// none. The setting is stored in the log, and applies to all groups. A subscriber's
    /// [`retention`](crate::SubscriptionConfig::retention) still removes older messages.
    pub async fn set_keep_acked(&self, topic: &TopicName, keep: Duration) -> Result<()> {
        require(
            keep <= LONGEST * 100,
            "keep_acked",
            keep,
            "at most 36500 days",
        )?;

        let call = self.0.inner.offsets().set_keep_acked(topic, keep);
        self.0
            .timed(StoreKind::Offsets, "set_keep_acked", call)
            .await
    }

    /// Returns how long a topic keeps acked messages.
    pub async fn keep_acked(&self, topic: &TopicName) -> Result<Duration> {
        let call = self.0.inner.offsets().keep_acked(topic);
        self.0.timed(StoreKind::Offsets, "keep_acked", call).await
    }

    /// Publishes dead letters back to their original topics, for the group they failed in, and
    /// removes them from `letters`, the dead-letter topic. Messages that are not dead letters stay.
    /// Returns the number moved; if the call fails, letters moved so far stay moved.
    pub async fn requeue(&self, letters: &TopicName, which: &Letters) -> Result<u64> {
        match which {
            Letters::All => self.requeue_all(letters).await,
            Letters::Ids(ids) => {
                let mut moved = 0;
                for id in ids {
                    let found = self.find(letters, id).await?;
                    moved += self.requeue_these(letters, &found).await?;
                }
                Ok(moved)
            }
        }
    }

    async fn requeue_all(&self, letters: &TopicName) -> Result<u64> {
        // Stop at the current heads. Requeued messages may fail again meanwhile, so the call might
        // otherwise never return.
        let ends = self.heads(letters).await?;

        let mut moved = 0;
        let mut page = PageRequest::first(STEP);
        loop {
            let mut found = self.messages(letters, None, page).await?;
            let is_old = |m: &Message| ends.get(&m.partition).is_some_and(|end| m.offset <= *end);
            found.items.retain(is_old);
            moved += self.requeue_these(letters, &found.items).await?;

            let Some(next) = found.next else {
                return Ok(moved);
            };
            page = PageRequest {
                limit: STEP,
                after: Some(next),
            };
        }
    }

    /// Returns the last offset of each partition.
    async fn heads(&self, topic: &TopicName) -> Result<HashMap<PartitionKey, u64>> {
        // Heads do not depend on the group, which need not exist.
        let group = GroupName::from_stored("-");
        let call = self.0.inner.offsets().partitions(topic, &group);
        let partitions = self.0.timed(StoreKind::Offsets, "partitions", call).await?;
        let heads = partitions.into_iter().map(|p| (p.partition, p.head));
        Ok(heads.collect())
    }

    /// Requeues the dead letters in `found`, which is ordered by partition.
    async fn requeue_these(&self, letters: &TopicName, found: &[Message]) -> Result<u64> {
        let mut moved = 0;
        for group in found.chunk_by(|a, b| a.partition == b.partition) {
            let offsets: Vec<_> = group.iter().map(|message| message.offset).collect();
            let transactions = self.0.inner.transactions();
            let call = transactions.requeue(letters, &group[0].partition, &offsets);
            moved += self
                .0
                .timed(StoreKind::Transactions, "requeue", call)
                .await?;
        }

        Ok(moved)
    }

    /// Lists the groups of a topic by name, each with its lag over all partitions.
    pub async fn groups(&self, topic: &TopicName) -> Result<Vec<(GroupName, GroupLag)>> {
        let call = self.0.inner.offsets().groups(topic);
        let mut groups = Vec::new();
        for group in self.0.timed(StoreKind::Offsets, "groups", call).await? {
            let lag = self.0.group_lag(topic, &group).await?;
            groups.push((group, lag));
        }
        Ok(groups)
    }

    /// Deletes a group with its offsets and attempts, so that no message is kept for it any more.
    /// Its dead letters stay. Returns whether the group existed. Repeat the call if it was
    /// interrupted.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the group has a running subscriber, which would register it again.
    pub async fn delete_group(&self, topic: &TopicName, group: &GroupName) -> Result<bool> {
        let call = self.0.inner.heartbeats().list(topic, group);
        let listed = self.0.timed(StoreKind::SubscriberHeartbeats, "list", call);
        if listed.await?.iter().any(|heartbeat| heartbeat.is_alive) {
            return Err(Error::Invalid {
                what: "consumer group",
                given: group.to_string(),
                allowed: "a group without running subscribers",
            });
        }

        let call = self.0.inner.transactions().delete_group(topic, group);
        self.0
            .timed(StoreKind::Transactions, "delete_group", call)
            .await
    }

    /// Returns the lag of one group, or of all, per partition, ordered by group and partition.
    pub async fn lag(
        &self,
        topic: &TopicName,
        group: Option<&GroupName>,
    ) -> Result<Vec<GroupOffsets>> {
        let store = self.0.inner.offsets();
        let call = store.groups(topic);
        let mut groups = self.0.timed(StoreKind::Offsets, "groups", call).await?;
        groups.retain(|known| group.is_none_or(|wanted| wanted == known));

        let mut rows = Vec::new();
        for group in groups {
            let call = store.partitions(topic, &group);
            let partitions = self.0.timed(StoreKind::Offsets, "partitions", call).await?;
            rows.extend(partitions.into_iter().map(|offsets| GroupOffsets {
                group: group.clone(),
                offsets,
            }));
        }

        Ok(rows)
    }

    /// Returns how many messages a group has not acked in each of these partitions, which are from
    /// [`lag`](LogAdmin::lag). Unlike the distance between offsets, this leaves out delayed
    /// messages and the acked ones behind them.
    pub async fn unacked(
        &self,
        topic: &TopicName,
        group: &GroupName,
        partitions: &[PartitionOffsets],
    ) -> Result<Vec<GroupLag>> {
        self.0.lags(topic, group, partitions).await
    }

    /// Sets a group's offset in a partition as close to `to` as the log allows; reading resumes at
    /// the next offset. In-flight deliveries are lost. Returns the new offset, or `None` if the
    /// partition or group does not exist. If the new offset is above `to`, the messages between
    /// the two are gone; see [`set_keep_acked`](LogAdmin::set_keep_acked).
    pub async fn reset_offset(&self, at: &GroupPartition, to: u64) -> Result<Option<u64>> {
        let call = self.0.inner.transactions().reset(at, to);
        let set = self.0.timed(StoreKind::Transactions, "reset", call).await?;
        if set.is_some() {
            self.revise(&at.topic, &at.group).await?;
        }
        Ok(set)
    }

    /// Ends the pauses of the messages that wait for a retry in a group, for example after an
    /// outage. Returns their number. They keep their attempts, and each key keeps its order.
    pub async fn retry_now(&self, topic: &TopicName, group: &GroupName) -> Result<u64> {
        let call = self.0.inner.deliveries().retry_now(topic, group);
        self.0
            .timed(StoreKind::DeliveryState, "retry_now", call)
            .await
    }

    /// Lists the leases of a topic and group, or all leases.
    pub async fn leases(
        &self,
        topic: Option<&TopicName>,
        group: Option<&GroupName>,
    ) -> Result<Vec<LeaseInfo>> {
        let call = self.0.inner.leases().list(topic, group);
        self.0.timed(StoreKind::PartitionLeases, "list", call).await
    }

    /// Lists the leases of all topics that expired at least `threshold` ago and were not taken
    /// over.
    pub async fn stale_leases(&self, threshold: Duration) -> Result<Vec<LeaseInfo>> {
        let mut leases = self.leases(None, None).await?;
        leases.retain(|lease| !lease.is_held() && lease.expired_for >= threshold);
        Ok(leases)
    }

    /// Revokes the lease on a partition. Returns whether there was one.
    pub async fn release_lease(&self, at: &GroupPartition) -> Result<bool> {
        let call = self.0.inner.leases().evict(at);
        self.0
            .timed(StoreKind::PartitionLeases, "evict", call)
            .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    };

    use futures_util::FutureExt;

    use super::*;
    use crate::{
        Log, LogObserver, MemoryLog, Metadata, Outgoing, PartitionEvent, PartitionFigures,
        StoreCall, marks, store::PublishRequest,
    };

    const LETTERS: u64 = STEP as u64 + 1;

    /// Adds dead letters after each step, like a consumer that rejects the requeued messages.
    #[derive(Debug)]
    struct Rejecting {
        log: Log,
        added: AtomicU64,
    }

    impl Rejecting {
        fn reject(&self) {
            let first = self.added.fetch_add(LETTERS, Ordering::Relaxed);
            let letter = |offset| {
                let message = Message {
                    id: MessageId::new("a").unwrap(),
                    partition: PartitionKey::new("p").unwrap(),
                    offset,
                    payload: "payload".into(),
                    metadata: Metadata::new(),
                    published_at: 0,
                };
                let topic = TopicName::new("orders").unwrap();
                let group = GroupName::new("g").unwrap();
                let (id, metadata) = marks::dead_letter(&message, &topic, &group, 1, "no", 1);
                Outgoing {
                    id,
                    partition: message.partition,
                    payload: message.payload,
                    metadata,
                }
            };

            let request = PublishRequest {
                topic: TopicName::new("orders_dlq").unwrap(),
                messages: (first..first + LETTERS).map(letter).collect(),
                delay: Duration::ZERO,
            };
            let transactions = self.log.backend().transactions();
            let published = transactions.publish(&request).now_or_never();
            assert!(published.unwrap().is_ok());
        }
    }

    impl LogObserver for Rejecting {
        fn store_call(&self, call: &StoreCall) {
            // Limited, so that a faulty requeue ends too.
            if call.operation == "requeue" && self.added.load(Ordering::Relaxed) < 10 * LETTERS {
                self.reject();
            }
        }

        fn happened(&self, _: &PartitionEvent<'_>) {}

        fn stands(&self, _: &PartitionFigures<'_>) {}
    }

    #[tokio::test]
    async fn messages_that_fail_again_are_requeued_once() {
        let log = Log::from_shared(Arc::new(MemoryLog::new()));
        let rejecting = Rejecting {
            log: log.clone(),
            added: AtomicU64::new(0),
        };
        rejecting.reject();

        let admin = log.with_observer(rejecting).admin();
        let letters = TopicName::new("orders_dlq").unwrap();
        let moved = admin.requeue(&letters, &Letters::All).await.unwrap();
        assert_eq!(moved, LETTERS);
    }
}
