//! Registers groups, and reads their offsets and the settings of topics.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    GroupName, PartitionKey, StartFrom, TopicName,
    store::{OffsetStore, PartitionOffsets, TopicInfo},
};
use async_trait::async_trait;
use goqueue_core::Result;

use super::{MemoryLog, reader::Reader, state::State, timeline::Timeline};

impl State {
    fn register(&mut self, topic: &TopicName, group: &GroupName, start_from: StartFrom) -> bool {
        let now = self.now;
        let topic = self.topic(topic);
        if topic.groups.contains_key(group) {
            return false;
        }

        let readers = match start_from {
            StartFrom::Beginning => BTreeMap::new(),
            StartFrom::End => {
                let heads = topic.partitions.iter();
                heads
                    .map(|(key, p)| (key.clone(), Reader::at(p.head)))
                    .collect()
            }
        };
        topic.groups.insert(group.clone(), readers);

        topic.pending.insert(group.clone(), Timeline::default());
        for key in Vec::from_iter(topic.stored.keys().cloned()) {
            let first = topic.partitions[&key].messages.values().next();
            let since = first.map_or(now, |stored| stored.published);
            topic.set_pending(group, &key, since);
        }

        true
    }

    pub(super) fn offsets(&self, name: &TopicName, group: &GroupName) -> Vec<PartitionOffsets> {
        let Some(topic) = self.topics.get(name) else {
            return Vec::new();
        };
        let keys = topic.partitions.keys();
        keys.filter_map(|key| topic.offsets(group, key)).collect()
    }
}

#[async_trait]
impl OffsetStore for MemoryLog {
    async fn register(
        &self,
        topic: &TopicName,
        group: &GroupName,
        start_from: StartFrom,
    ) -> Result<bool> {
        self.call(|state| state.register(topic, group, start_from))
    }

    async fn partitions(
        &self,
        topic: &TopicName,
        group: &GroupName,
    ) -> Result<Vec<PartitionOffsets>> {
        self.call(|state| state.offsets(topic, group))
    }

    async fn partitions_by_key(
        &self,
        topic: &TopicName,
        group: &GroupName,
        keys: &[PartitionKey],
    ) -> Result<Vec<PartitionOffsets>> {
        self.call(|state| {
            let offsets = |key| state.topics.get(topic)?.offsets(group, key);
            BTreeSet::from_iter(keys)
                .into_iter()
                .filter_map(offsets)
                .collect()
        })
    }

    async fn set_keep_acked(&self, topic: &TopicName, keep: Duration) -> Result<()> {
        self.call(|state| state.topic(topic).keep_acked = Some(keep))
    }

    async fn revise(&self, topic: &TopicName, group: &GroupName) -> Result<()> {
        self.call(|state| {
            let revisions = &mut state.topic(topic).revisions;
            *revisions.entry(group.clone()).or_default() += 1;
        })
    }

    async fn revision(&self, topic: &TopicName, group: &GroupName) -> Result<u64> {
        let revision = self.call(|state| state.topics.get(topic)?.revisions.get(group).copied());
        Ok(revision?.unwrap_or_default())
    }

    async fn keep_acked(&self, topic: &TopicName) -> Result<Duration> {
        self.call(|state| {
            let stored = state.topics.get(topic).and_then(|t| t.keep_acked);
            stored.unwrap_or(topic.default_keep_acked())
        })
    }

    async fn topics(&self) -> Result<Vec<TopicInfo>> {
        self.call(|state| {
            let info = |(name, topic): (&TopicName, &super::state::Topic)| TopicInfo {
                topic: name.clone(),
                partitions: topic.partitions.len() as u64,
                span: topic.partitions.values().map(|p| p.head - p.tail).sum(),
                groups: topic.groups.len() as u64,
            };
            state.topics.iter().map(info).collect()
        })
    }

    async fn groups(&self, topic: &TopicName) -> Result<Vec<GroupName>> {
        self.call(|state| {
            let topic = state.topics.get(topic);
            topic
                .map(|topic| topic.groups.keys().cloned().collect())
                .unwrap_or_default()
        })
    }
}
