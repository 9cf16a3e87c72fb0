//! Implements `LogBackend` and `LogTransactions` for the log in memory.

use std::time::Duration;

use crate::{
    GroupName, LogBackend, LogCapabilities, PartitionKey, Published, TopicName,
    store::{
        CollectRequest, Collected, DeliveryStateStore, Discovered, GroupLag, GroupPartition,
        LogTransactions, MessageStore, OffsetStore, OpenMessage, PartitionLeaseStore,
        PrefetchRequest, Prefetched, PublishRequest, ReadyRequest, Settled, Settlement,
        SubscriberHeartbeatStore, SubscriberId,
    },
};
use async_trait::async_trait;
use goqueue_core::Result;

use super::{MemoryLog, NAME};

/// The largest message in bytes.
const MAX_PAYLOAD: usize = 64 * 1024 * 1024;

static CAPABILITIES: LogCapabilities = LogCapabilities {
    driver: NAME,
    durable: false,
    max_messages: 10_000,
    max_bytes: usize::MAX,
    max_payload: MAX_PAYLOAD,
    transactional_publish: false,
};

#[async_trait]
impl LogBackend for MemoryLog {
    fn capabilities(&self) -> &LogCapabilities {
        &CAPABILITIES
    }

    fn config(&self) -> Option<goqueue_core::Config> {
        self.config.as_deref().cloned()
    }

    fn messages(&self) -> &dyn MessageStore {
        self
    }

    fn deliveries(&self) -> &dyn DeliveryStateStore {
        self
    }

    fn offsets(&self) -> &dyn OffsetStore {
        self
    }

    fn leases(&self) -> &dyn PartitionLeaseStore {
        self
    }

    fn heartbeats(&self) -> &dyn SubscriberHeartbeatStore {
        self
    }

    fn transactions(&self) -> &dyn LogTransactions {
        self
    }

    async fn ping(&self) -> Result<()> {
        self.call(|_| ())
    }

    async fn close(&self) -> Result<()> {
        self.closed.cancel();
        // Waits for the call that holds the lock; later ones find the connection closed.
        let _ = self.call(|_| ());
        Ok(())
    }
}

#[async_trait]
impl LogTransactions for MemoryLog {
    async fn publish(&self, request: &PublishRequest) -> Result<Vec<Published>> {
        self.call(|state| state.publish(request))
    }

    async fn prefetch(&self, request: &PrefetchRequest) -> Result<Vec<Prefetched>> {
        self.call(|state| state.fetch(request))
    }

    async fn confirm(
        &self,
        topic: &TopicName,
        group: &GroupName,
        deliveries: &[OpenMessage],
    ) -> Result<Vec<Settled>> {
        self.call(|state| {
            let confirm =
                |open| state.change(topic, group, open, |open| open.is_unconfirmed = false);
            deliveries.iter().map(confirm).collect()
        })
    }

    async fn discover(
        &self,
        topic: &TopicName,
        group: &GroupName,
        subscriber: &SubscriberId,
        limit: usize,
    ) -> Result<Option<Discovered>> {
        self.call(|state| state.discover(topic, group, subscriber, limit))
    }

    async fn lag(&self, topic: &TopicName, group: &GroupName) -> Result<GroupLag> {
        self.call(|state| state.lag(topic, group).unwrap_or_default())
    }

    async fn lags(
        &self,
        topic: &TopicName,
        group: &GroupName,
        partitions: &[PartitionKey],
    ) -> Result<Vec<GroupLag>> {
        self.call(|state| {
            let lag = |key| state.lag_in(topic, group, key).unwrap_or_default();
            partitions.iter().map(lag).collect()
        })
    }

    async fn forget_keys(&self, topic: &TopicName, idle_for: Duration) -> Result<bool> {
        self.call(|state| state.forget_keys(topic, idle_for))?;
        Ok(false)
    }

    async fn delete_group(&self, topic: &TopicName, group: &GroupName) -> Result<bool> {
        self.call(|state| state.delete_group(topic, group))
    }

    async fn ready(&self, request: &ReadyRequest) -> Result<Vec<PartitionKey>> {
        self.call(|state| state.ready(request))
    }

    async fn settle(
        &self,
        topic: &TopicName,
        group: &GroupName,
        settlements: &[Settlement],
    ) -> Result<Vec<Settled>> {
        self.call(|state| state.settle(topic, group, settlements))
    }

    async fn collect(&self, request: &CollectRequest) -> Result<Collected> {
        self.call(|state| state.collect(request))
    }

    async fn delete(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
    ) -> Result<bool> {
        self.call(|state| state.delete(topic, partition, offset))
    }

    async fn purge(&self, topic: &TopicName) -> Result<u64> {
        self.call(|state| state.purge(topic))
    }

    async fn requeue(
        &self,
        letters: &TopicName,
        partition: &PartitionKey,
        offsets: &[u64],
    ) -> Result<u64> {
        self.call(|state| state.requeue(letters, partition, offsets))
    }

    async fn reset(&self, at: &GroupPartition, to: u64) -> Result<Option<u64>> {
        self.call(|state| state.reset(at, to))
    }
}
