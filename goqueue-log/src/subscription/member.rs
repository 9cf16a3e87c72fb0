//! The calls that make a subscription a member of its group: heartbeats, discovery and leases.

use goqueue_core::error::Result;

use super::{PARTITIONS_AT_ONCE, shared::Shared};
use crate::{
    config::StartFrom,
    names::PartitionKey,
    observe::StoreKind,
    store::{Discovered, Heartbeat, LeaseInfo, LeaseRequest, SubscriberId},
    telemetry::target::SUBSCRIBER,
};

impl Shared {
    /// Returns the live subscribers and removes the dead ones.
    pub(super) async fn roster(&self) -> Result<Vec<SubscriberId>> {
        let backend = &self.backend;
        let checked = &self.checked;
        let topic = &checked.topic;
        let group = &checked.group;

        let store = backend.inner.heartbeats();
        let call = store.list(topic, group);
        let listed = backend
            .timed(StoreKind::SubscriberHeartbeats, "list", call)
            .await?;

        if listed.iter().any(|heartbeat| !heartbeat.is_alive) {
            self.release_leases_of_the_dead(&listed).await?;
            let call = store.purge(topic, group, checked.config.lease_duration);
            let dead = backend
                .timed(StoreKind::SubscriberHeartbeats, "purge", call)
                .await?;
            for subscriber in dead {
                tracing::info!(
                    target: SUBSCRIBER,
                    %topic, consumer_group = %group, subscriber_name = %self.me.name, %subscriber,
                    "subscriber heartbeat expired"
                );
            }
        }

        let mut alive: Vec<_> = listed
            .into_iter()
            .filter_map(|heartbeat| heartbeat.is_alive.then_some(heartbeat.subscriber))
            .collect();
        alive.sort_unstable();
        Ok(alive)
    }

    /// Releases leases that dead subscribers left on partitions without a new reader: drained
    /// partitions do not get one.
    async fn release_leases_of_the_dead(&self, listed: &[Heartbeat]) -> Result<()> {
        let backend = &self.backend;
        let checked = &self.checked;
        let topic = &checked.topic;
        let group = &checked.group;

        let store = backend.inner.leases();
        let call = store.list(Some(topic), Some(group));
        let leases = backend
            .timed(StoreKind::PartitionLeases, "list", call)
            .await?;

        for heartbeat in listed.iter().filter(|heartbeat| !heartbeat.is_alive) {
            let left =
                |lease: &&LeaseInfo| !lease.is_held() && lease.subscriber == heartbeat.subscriber;
            let left = leases.iter().filter(left);
            let partitions: Vec<_> = left.map(|lease| lease.at.partition.clone()).collect();
            self.release_leases(&heartbeat.subscriber, &partitions)
                .await?;
        }

        Ok(())
    }

    pub(super) async fn beat(&self) -> Result<()> {
        let backend = &self.backend;
        let checked = &self.checked;
        let config = &checked.config;
        let valid_for = config
            .lease_duration
            .max(config.partition_discovery_interval * 3);

        let store = backend.inner.heartbeats();
        let call = store.beat(&checked.topic, &checked.group, &self.me, valid_for);
        backend
            .timed(StoreKind::SubscriberHeartbeats, "beat", call)
            .await
    }

    pub(super) async fn remove_heartbeat(&self) -> Result<()> {
        let store = self.backend.inner.heartbeats();
        let call = store.remove(&self.checked.topic, &self.checked.group, &self.me);
        self.backend
            .timed(StoreKind::SubscriberHeartbeats, "remove", call)
            .await
    }

    /// Finds partitions that wait for a reader: one more than the subscriber can lease.
    pub(super) async fn discover(&self) -> Result<Discovered> {
        let topic = &self.checked.topic;
        let group = &self.checked.group;
        let backend = &self.backend;
        let limit = self.checked.config.max_partitions + 1;

        let transactions = backend.inner.transactions();
        let call = transactions.discover(topic, group, &self.me, limit);
        if let Some(found) = backend
            .timed(StoreKind::Transactions, "discover", call)
            .await?
        {
            return Ok(found);
        }

        // The group is not registered any more. Starting at the end would skip what was published
        // since the group was lost.
        let call = backend
            .inner
            .offsets()
            .register(topic, group, StartFrom::Beginning);
        backend.timed(StoreKind::Offsets, "register", call).await?;
        tracing::warn!(
            target: SUBSCRIBER,
            %topic, consumer_group = %group, subscriber_name = %self.me.name,
            "consumer group was missing from the log; registered it again at the oldest message"
        );

        Ok(Discovered::default())
    }

    pub(super) fn lease_request(&self, partitions: &[PartitionKey]) -> LeaseRequest {
        LeaseRequest {
            topic: self.checked.topic.clone(),
            group: self.checked.group.clone(),
            subscriber: self.me.clone(),
            partitions: partitions.to_vec(),
            duration: self.checked.config.lease_duration,
        }
    }

    pub(super) async fn release_leases(
        &self,
        holder: &SubscriberId,
        partitions: &[PartitionKey],
    ) -> Result<()> {
        let backend = &self.backend;
        let topic = &self.checked.topic;
        let group = &self.checked.group;

        for partitions in partitions.chunks(PARTITIONS_AT_ONCE) {
            let call = backend
                .inner
                .leases()
                .release(topic, group, holder, partitions);
            backend
                .timed(StoreKind::PartitionLeases, "release", call)
                .await?;
        }

        Ok(())
    }
}
