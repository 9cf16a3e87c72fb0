//! Wraps a backend and adds one deliberate fault.

mod stores;
mod transactions;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use async_trait::async_trait;
use goqueue_core::Result;
use goqueue_log::{
    GroupName, LogBackend, LogCapabilities, PartitionKey, Published, StartFrom, TopicName,
    store::{
        DeliveryStateStore, GroupPartition, LogTransactions, MessageStore, OffsetStore,
        PartitionLeaseStore, PublishRequest, Receipt, SubscriberHeartbeatStore,
    },
};
use parking_lot::Mutex;

use super::mutants::Fault;

#[derive(Debug)]
pub(super) struct FaultyLog {
    inner: Arc<dyn LogBackend>,
    fault: Fault,
    memory: Mutex<Memory>,
}

/// State that some faults need.
#[derive(Debug, Default)]
struct Memory {
    /// The last receipt of each message.
    receipts: HashMap<(GroupPartition, u64), Receipt>,
    /// Offsets that are assigned and not committed.
    hidden: HashSet<(PartitionKey, u64)>,
    /// Groups that are not registered yet.
    late: HashMap<(TopicName, GroupName), StartFrom>,
}

impl FaultyLog {
    pub(super) fn new(inner: Arc<dyn LogBackend>, fault: Fault) -> Self {
        Self {
            inner,
            fault,
            memory: Mutex::default(),
        }
    }

    /// Assigns offsets to messages before they are committed.
    pub(super) async fn hide(&self, request: &PublishRequest) -> Result<Vec<Published>> {
        let published = self.inner.transactions().publish(request).await?;
        let offsets = request.messages.iter().zip(&published);
        let hidden = offsets.map(|(message, p)| (message.partition.clone(), p.offset()));
        self.memory.lock().hidden.extend(hidden);
        Ok(published)
    }

    /// Commits the hidden messages, regardless of the readers' positions.
    pub(super) fn show(&self) {
        self.memory.lock().hidden.clear();
    }

    /// Registers a group that subscribed earlier.
    async fn register_late(&self, topic: &TopicName, group: &GroupName) -> Result<()> {
        let late = self
            .memory
            .lock()
            .late
            .remove(&(topic.clone(), group.clone()));

        if let Some(start_from) = late {
            self.inner
                .offsets()
                .register(topic, group, start_from)
                .await?;
        }
        Ok(())
    }
}

#[async_trait]
impl LogBackend for FaultyLog {
    fn capabilities(&self) -> &LogCapabilities {
        self.inner.capabilities()
    }

    fn messages(&self) -> &dyn MessageStore {
        self.inner.messages()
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
        self.inner.ping().await
    }

    async fn close(&self) -> Result<()> {
        self.inner.close().await
    }
}
