//! The calls that concern a whole group: discovery, lag and deletion.

use super::state::State;
use crate::{
    GroupName, PartitionKey, TopicName,
    store::{Discovered, GroupLag, GroupPartition, SubscriberId},
};

impl State {
    pub(super) fn discover(
        &self,
        topic: &TopicName,
        group: &GroupName,
        subscriber: &SubscriberId,
        limit: usize,
    ) -> Option<Discovered> {
        let pending = self.topics.get(topic)?.pending.get(group)?;
        let at = |partition: &PartitionKey| GroupPartition {
            topic: topic.clone(),
            group: group.clone(),
            partition: partition.clone(),
        };

        let is_free = |key: &&PartitionKey| {
            let lease = self.leases.get(&at(key));
            lease.is_none_or(|lease| lease.until <= self.now)
        };
        let due = pending.between(None, self.now).map(|(_, key)| key);

        let leases = self.leases.range(at(&PartitionKey::from_stored(""))..);
        let others = leases
            .take_while(|(at, _)| at.topic == *topic && at.group == *group)
            .filter(|(_, lease)| lease.until > self.now && lease.subscriber != *subscriber);
        let is_busy =
            |at: &GroupPartition| pending.time(&at.partition).is_some_and(|t| t <= self.now);

        Some(Discovered {
            waiting: due.filter(is_free).take(limit).cloned().collect(),
            busy_at_others: others.clone().filter(|(at, _)| is_busy(at)).count(),
            leased_by_others: others.count(),
            is_partial: false,
        })
    }

    pub(super) fn lag(&self, topic: &TopicName, group: &GroupName) -> Option<GroupLag> {
        let keys = self.topics.get(topic)?.pending.get(group)?.keys();
        let lags = keys.filter_map(|key| self.lag_in(topic, group, key));
        Some(GroupLag::sum(lags))
    }

    pub(super) fn lag_in(
        &self,
        topic: &TopicName,
        group: &GroupName,
        key: &PartitionKey,
    ) -> Option<GroupLag> {
        let topic = self.topics.get(topic)?;
        let partition = topic.partitions.get(key)?;
        let reader = topic.groups.get(group)?.get(key);
        let cursor = reader.map_or(0, |reader| reader.cursor).max(partition.tail);

        let open = || {
            reader
                .into_iter()
                .flat_map(|reader| reader.unacked(self.now))
        };
        let lag = partition.head - cursor + open().count() as u64;

        let first = open().next().unwrap_or(cursor + 1);
        let since = partition.messages.range(first..).next().map(|(_, stored)| {
            if stored.visible <= self.now {
                stored.visible
            } else {
                stored.published
            }
        });

        Some(GroupLag {
            lag,
            partitions: u64::from(lag > 0),
            age: self.now.saturating_sub(since.unwrap_or(self.now)),
        })
    }

    pub(super) fn delete_group(&mut self, topic: &TopicName, group: &GroupName) -> bool {
        self.leases
            .retain(|at, _| at.topic != *topic || at.group != *group);
        self.heartbeats
            .retain(|(t, g, _), _| t != topic || g != group);

        self.topics.get_mut(topic).is_some_and(|topic| {
            topic.pending.remove(group);
            topic.groups.remove(group).is_some()
        })
    }
}
