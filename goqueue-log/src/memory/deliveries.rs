//! Reads and changes open messages, which a group has read and not acked.

use std::time::Duration;

use crate::{
    GroupName, PartitionKey, TopicName,
    store::{DeliveryState, DeliveryStateStore, GroupPartition, OpenMessage, Settled},
};
use async_trait::async_trait;
use goqueue_core::Result;

use super::{MemoryLog, reader::Open, state::State};

impl State {
    /// Changes an open message, if the delivery is its latest.
    pub(super) fn change(
        &mut self,
        topic: &TopicName,
        group: &GroupName,
        open: &OpenMessage,
        change: impl FnOnce(&mut Open),
    ) -> Settled {
        let now = self.now;
        let readers = self
            .topics
            .get_mut(topic)
            .and_then(|t| t.groups.get_mut(group));

        match readers.and_then(|readers| readers.get_mut(&open.partition)) {
            Some(reader) if reader.is_current(open.offset, open.receipt) => {
                reader.put(open.offset, now, change);
                self.topic(topic).set_pending(group, &open.partition, now);
                Settled::Done
            }
            _ => Settled::Lost,
        }
    }
}

#[async_trait]
impl DeliveryStateStore for MemoryLog {
    async fn extend(
        &self,
        topic: &TopicName,
        group: &GroupName,
        deliveries: &[OpenMessage],
        by: Duration,
    ) -> Result<Vec<Settled>> {
        self.call(|state| {
            let until = state.now.saturating_add(by);
            let extend = |open| state.change(topic, group, open, |open| open.until = until);
            deliveries.iter().map(extend).collect()
        })
    }

    async fn retry_now(&self, topic: &TopicName, group: &GroupName) -> Result<u64> {
        self.call(|state| {
            let now = state.now;
            let Some(topic) = state.topics.get_mut(topic) else {
                return 0;
            };

            let mut partitions = Vec::new();
            for (key, reader) in topic.groups.get_mut(group).into_iter().flatten() {
                for offset in reader.waiting_for_retry(now) {
                    reader.put(offset, now, |open| open.until = now);
                    partitions.push(key.clone());
                }
            }

            for key in &partitions {
                topic.set_pending(group, key, now);
            }
            partitions.len() as u64
        })
    }

    async fn of_message(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
    ) -> Result<Vec<(GroupName, DeliveryState)>> {
        self.call(|state| {
            let groups = state.topics.get(topic).map(|topic| &topic.groups);
            let groups = groups.into_iter().flatten();
            let known = groups.filter_map(|(group, readers)| {
                let reader = readers.get(partition)?;
                reader.get(offset)?;
                let found = reader.states(state.now).find(|s| s.offset == offset)?;
                Some((group.clone(), found))
            });
            known.collect()
        })
    }

    async fn open(&self, at: &GroupPartition, limit: usize) -> Result<Vec<DeliveryState>> {
        self.call(|state| {
            let reader = state.reader(at);
            reader
                .map(|r| r.states(state.now).take(limit).collect())
                .unwrap_or_default()
        })
    }
}
