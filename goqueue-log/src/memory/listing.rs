//! Lists, finds and measures stored messages.

use std::{
    cmp::Reverse,
    ops::{Bound, Range},
};

use crate::{
    Message, MessageId, PartitionKey, TopicName,
    store::{MessageStore, TopicSize},
};
use async_trait::async_trait;
use goqueue_core::{
    Error, Result,
    driver::{Page, PageRequest},
};

use super::{MemoryLog, state::State};

/// Where a page begins: after this offset of this partition.
struct Place {
    offset: u64,
    partition: PartitionKey,
}

impl Place {
    fn parse(text: &str) -> Result<Self> {
        let parts = text.split_once(' ');
        let place = parts.and_then(|(offset, partition)| {
            Some(Self {
                offset: offset.parse().ok()?,
                partition: PartitionKey::new(partition).ok()?,
            })
        });

        place.ok_or_else(|| Error::Invalid {
            what: "page",
            given: text.into(),
            allowed: "the `next` of the previous page",
        })
    }

    fn of(message: &Message) -> String {
        format!("{} {}", message.offset, message.partition)
    }
}

impl State {
    fn page(
        &self,
        topic: &TopicName,
        only: Option<&PartitionKey>,
        limit: usize,
        after: Option<&Place>,
    ) -> Page<Message> {
        let mut items = Vec::new();
        let partitions = self.topics.get(topic).map(|topic| &topic.partitions);
        let partitions = partitions.into_iter().flatten();

        for (key, partition) in partitions.filter(|(key, _)| only.is_none_or(|o| o == *key)) {
            let behind = match after {
                Some(place) if *key < place.partition => continue,
                Some(place) if *key == place.partition => place.offset,
                _ => 0,
            };

            let range = (Bound::Excluded(behind), Bound::Unbounded);
            for stored in partition.messages.range(range).map(|(_, stored)| stored) {
                if items.len() == limit {
                    let next = items.last().map(Place::of);
                    return Page { items, next };
                }
                items.push(stored.message.clone());
            }
        }

        Page { items, next: None }
    }

    fn newest(&self, topic: &TopicName, skip: usize, limit: usize) -> Vec<Message> {
        let Some(topic) = self.topics.get(topic) else {
            return Vec::new();
        };

        let stored = topic.partitions.values().flat_map(|p| p.messages.values());
        let mut messages = Vec::from_iter(stored.map(|stored| &stored.message));
        messages.sort_by_key(|&m| Reverse((m.published_at, &m.partition, m.offset)));
        messages
            .into_iter()
            .skip(skip)
            .take(limit)
            .cloned()
            .collect()
    }

    fn size(&self, topic: &TopicName) -> TopicSize {
        let mut size = TopicSize::default();
        let partitions = self.topics.get(topic).map(|topic| &topic.partitions);
        for partition in partitions.into_iter().flat_map(|p| p.values()) {
            for stored in partition.messages.values() {
                size.messages += 1;
                size.bytes += stored.message.payload.len() as u64;
                size.delayed += u64::from(stored.visible > self.now);
                let age = self.now.saturating_sub(stored.published);
                size.oldest = Some(size.oldest.unwrap_or_default().max(age));
            }
        }

        size
    }

    fn ranges(&self, topic: &TopicName, since: Option<u64>) -> Vec<(PartitionKey, Range<u64>)> {
        let Some(topic) = self.topics.get(topic) else {
            return Vec::new();
        };

        let range = |key: &PartitionKey| {
            let partition = topic.partitions.get(key)?;
            let mut messages = partition.messages.values().map(|stored| &stored.message);
            let before = since.and_then(|since| messages.rfind(|m| m.published_at < since));
            let before = before.map_or(partition.tail, |message| message.offset);
            Some((key.clone(), before + 1..partition.head + 1))
        };
        topic.stored.keys().filter_map(range).collect()
    }
}

#[async_trait]
impl MessageStore for MemoryLog {
    async fn list(
        &self,
        topic: &TopicName,
        partition: Option<&PartitionKey>,
        page: PageRequest,
    ) -> Result<Page<Message>> {
        let after = page.after.as_deref().map(Place::parse).transpose()?;
        self.call(|state| state.page(topic, partition, page.limit, after.as_ref()))
    }

    async fn list_from(
        &self,
        topic: &TopicName,
        partition: &PartitionKey,
        offset: u64,
        limit: usize,
    ) -> Result<Vec<Message>> {
        self.call(|state| {
            let partition = state.partition(topic, partition).into_iter();
            let stored = partition.flat_map(|partition| partition.messages.range(offset..));
            stored
                .take(limit)
                .map(|(_, stored)| stored.message.clone())
                .collect()
        })
    }

    async fn ranges(
        &self,
        topic: &TopicName,
        since: Option<u64>,
    ) -> Result<Vec<(PartitionKey, Range<u64>)>> {
        self.call(|state| state.ranges(topic, since))
    }

    async fn newest(&self, topic: &TopicName, skip: usize, limit: usize) -> Result<Vec<Message>> {
        self.call(|state| state.newest(topic, skip, limit))
    }

    async fn find(&self, topic: &TopicName, id: &MessageId) -> Result<Vec<Message>> {
        self.call(|state| {
            let partitions = state.topics.get(topic).map(|topic| &topic.partitions);
            let partitions = partitions.into_iter().flat_map(|p| p.values());
            partitions.filter_map(|p| p.find(id)).cloned().collect()
        })
    }

    async fn size(&self, topic: &TopicName) -> Result<TopicSize> {
        self.call(|state| state.size(topic))
    }
}
