//! Implements `LogBackend` and `LogTransactions`, by passing each call to the module that does the
//! work.

use std::time::Duration;

use async_trait::async_trait;
use goqueue_core::Result;
use goqueue_core::driver::Driver as _;
use goqueue_log::{
    GroupName, LogBackend, LogCapabilities, PartitionKey, Published, TopicName,
    store::{
        CollectRequest, Collected, DeliveryStateStore, Discovered, GroupLag, GroupPartition,
        LogTransactions, MessageStore, OffsetStore, OpenMessage, PartitionLeaseStore,
        PrefetchRequest, Prefetched, PublishRequest, ReadyRequest, Settled, Settlement,
        SubscriberHeartbeatStore, SubscriberId,
    },
};

use super::{MysqlLog, in_turn};

#[async_trait]
impl LogBackend for MysqlLog {
    fn capabilities(&self) -> &LogCapabilities {
        &self.0.capabilities
    }

    fn config(&self) -> Option<goqueue_core::Config> {
        Some(self.0.config.clone())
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
        self.0.call("ping", self.0.shared.ping()).await
    }

    async fn close(&self) -> Result<()> {
        self.0.gate.close().await;
        match &self.0.own {
            Some(driver) => driver.close().await,
            None => Ok(()),
        }
    }
}

#[async_trait]
impl LogTransactions for MysqlLog {
    async fn publish(&self, request: &PublishRequest) -> Result<Vec<Published>> {
        self.0.call("publish", self.0.publish(request)).await
    }

    async fn prefetch(&self, request: &PrefetchRequest) -> Result<Vec<Prefetched>> {
        let fetch = self.0.fetch(request);
        self.0.call("fetch", in_turn(&self.0.reading, fetch)).await
    }

    async fn confirm(
        &self,
        topic: &TopicName,
        group: &GroupName,
        deliveries: &[OpenMessage],
    ) -> Result<Vec<Settled>> {
        let confirm = self.0.confirm(topic, group, deliveries);
        self.0.call("count attempts", confirm).await
    }

    async fn discover(
        &self,
        topic: &TopicName,
        group: &GroupName,
        subscriber: &SubscriberId,
        limit: usize,
    ) -> Result<Option<Discovered>> {
        let find = self.0.discover(topic, group, subscriber, limit);
        self.0.call_in_background("find partitions", find).await
    }

    async fn lag(&self, topic: &TopicName, group: &GroupName) -> Result<GroupLag> {
        self.0
            .call_in_background("measure the lag", self.0.lag(topic, group))
            .await
    }

    async fn lags(
        &self,
        topic: &TopicName,
        group: &GroupName,
        partitions: &[PartitionKey],
    ) -> Result<Vec<GroupLag>> {
        let measure = self.0.lags(topic, group, partitions);
        self.0.call_in_background("measure the lag", measure).await
    }

    async fn forget_keys(&self, topic: &TopicName, idle_for: Duration) -> Result<bool> {
        let forget = self.0.forget_keys(topic, idle_for);
        self.0.call("remove finished keys", forget).await
    }

    async fn delete_group(&self, topic: &TopicName, group: &GroupName) -> Result<bool> {
        self.0
            .call("delete a group", self.0.delete_group(topic, group))
            .await
    }

    async fn ready(&self, request: &ReadyRequest) -> Result<Vec<PartitionKey>> {
        let find = in_turn(&self.0.reading, self.0.ready(request));
        self.0.call("find messages", find).await
    }

    async fn settle(
        &self,
        topic: &TopicName,
        group: &GroupName,
        settlements: &[Settlement],
    ) -> Result<Vec<Settled>> {
        self.0
            .call("settle", self.0.settle(topic, group, settlements))
            .await
    }

    async fn collect(&self, request: &CollectRequest) -> Result<Collected> {
        self.0.call("collect", self.0.collect(request)).await
    }

    async fn delete(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
    ) -> Result<bool> {
        self.0
            .call("delete", self.0.delete(topic, partition, offset))
            .await
    }

    async fn purge(&self, topic: &TopicName) -> Result<u64> {
        self.0.call("purge", self.0.purge(topic)).await
    }

    async fn requeue(
        &self,
        letters: &TopicName,
        partition: &PartitionKey,
        offsets: &[u64],
    ) -> Result<u64> {
        self.0
            .call("requeue", self.0.requeue(letters, partition, offsets))
            .await
    }

    async fn reset(&self, at: &GroupPartition, to: u64) -> Result<Option<u64>> {
        self.0.call("reset", self.0.reset(at, to)).await
    }
}
