//! Removes acked and expired messages, and the offsets of finished keys. `store/mod.rs` defines the
//! terms for offsets.

use std::{
    collections::{BTreeSet, HashSet},
    time::Duration,
};

use crate::{
    GroupName, PartitionKey, TopicName,
    store::{CollectRequest, Collected, Expired},
};

use super::{
    partition::Partition,
    state::{State, Topic},
};

impl State {
    pub(super) fn collect(&mut self, request: &CollectRequest) -> Collected {
        let now = self.now;
        let mut collected = Collected::default();
        let Some(topic) = self.topics.get_mut(&request.topic) else {
            return collected;
        };

        let keep = (topic.keep_acked).unwrap_or(request.topic.default_keep_acked());
        let times = (keep, request.retention);
        let kept_for = keep.min(request.retention.unwrap_or(Duration::MAX));
        let until = now.saturating_sub(kept_for);
        let mut room = request.max;

        loop {
            let next = topic
                .stored
                .between(topic.collected_to.clone(), until)
                .next();
            let Some(entry) = next.cloned() else {
                topic.collected_to = None;
                return collected;
            };

            topic.collect(&entry.1, times, now, &mut room, &mut collected);
            topic.sweep(&entry.1, times, now, &mut room, &mut collected);
            if collected.has_more {
                return collected;
            }
            topic.collected_to = Some(entry);
        }
    }

    pub(super) fn forget_keys(&mut self, name: &TopicName, idle_for: Duration) {
        // A key with dead letters is kept. The name of a dead-letter topic starts with the name of
        // its topic.
        let letters = self.topics.range(name.clone()..).skip(1);
        let letters = letters.take_while(|(other, _)| other.as_str().starts_with(name.as_str()));
        let letters = letters.flat_map(|(_, topic)| &topic.partitions);
        let letters = letters.filter(|(_, partition)| !partition.messages.is_empty());
        let with_letters = HashSet::<_>::from_iter(letters.map(|(key, _)| key.clone()));

        let Some(topic) = self.topics.get_mut(name) else {
            return;
        };
        let leases = self.leases.iter();
        let leases = leases.filter(|(at, lease)| at.topic == *name && lease.until > self.now);
        let leased = HashSet::<_>::from_iter(leases.map(|(at, _)| &at.partition));

        topic.partitions.retain(|key, partition| {
            let stays = partition.tail < partition.head
                || partition.emptied_at.saturating_add(idle_for) > self.now
                || leased.contains(key)
                || with_letters.contains(key);
            if !stays {
                for readers in topic.groups.values_mut() {
                    readers.remove(key);
                }
            }
            stays
        });
    }
}

impl Topic {
    /// Removes up to `room` messages of one partition.
    fn collect(
        &mut self,
        key: &PartitionKey,
        (keep, retention): (Duration, Option<Duration>),
        now: Duration,
        room: &mut usize,
        collected: &mut Collected,
    ) {
        let watermark = |group: &GroupName| (group.clone(), self.watermark(group, key));
        let watermarks: Vec<_> = self.groups.keys().map(watermark).collect();
        let floor = watermarks.iter().map(|(_, watermark)| *watermark).min();
        let floor = floor.unwrap_or_default();
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };

        let is_kept =
            partition.kept > partition.tail && partition.kept_since.saturating_add(keep) > now;
        let end = match keep {
            Duration::ZERO => floor,
            _ if is_kept => 0,
            _ => floor.min(partition.kept),
        };
        let is_old =
            |visible: &Duration| retention.is_some_and(|r| visible.saturating_add(r) < now);
        let is_acked = |offset, visible: &_| offset <= end || (offset <= floor && is_old(visible));

        let (acked, is_done) = take_while(partition, *room, is_acked);
        *room -= acked as usize;
        collected.acked += acked;
        collected.has_more |= !is_done;

        if is_done {
            // Move the tail past the offsets of deleted messages too.
            partition.tail = partition.tail.max(end);
            if !is_kept && floor > partition.tail {
                (partition.kept, partition.kept_since) = (floor, now);
                self.stored.set(key, Some(now));
            }
        }

        let (messages, is_done) = take_while(partition, *room, |_, visible| is_old(visible));
        *room -= messages as usize;
        collected.has_more |= !is_done;

        let tail = partition.tail;
        if tail == partition.head {
            partition.clear(now);
            self.stored.set(key, None);
        }

        if messages > 0 {
            let behind = watermarks.into_iter().filter(|(_, mark)| *mark < tail);
            collected.expired.push(Expired {
                partition: key.clone(),
                messages,
                groups: behind.map(|(group, _)| group).collect(),
            });

            for readers in self.groups.values_mut() {
                readers.entry(key.clone()).or_default().skip_to(tail);
            }
            self.set_pending_for_all(key, now);
        }
    }

    /// Removes up to `room` acked or expired messages behind a message that has to stay.
    fn sweep(
        &mut self,
        key: &PartitionKey,
        (keep, retention): (Duration, Option<Duration>),
        now: Duration,
        room: &mut usize,
        collected: &mut Collected,
    ) {
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };

        let cursors = self
            .groups
            .values()
            .map(|readers| readers.get(key).map_or(0, |r| r.cursor));
        let read = cursors.min().filter(|_| keep.is_zero()).unwrap_or_default();
        let is_old = |time: Duration| retention.is_some_and(|r| time.saturating_add(r) < now);

        let mut gone = Vec::new();
        let mut unread_by = BTreeSet::new();
        let mut unread = 0;
        for (offset, stored) in &partition.messages {
            if *offset > read && !is_old(stored.published) {
                break;
            }

            let groups = self.groups.iter();
            let behind = groups
                .filter(|(_, readers)| !readers.get(key).is_some_and(|r| r.has_acked(*offset)));
            let behind = Vec::from_iter(behind.map(|(group, _)| group.clone()));
            let is_acked = behind.is_empty() && !self.groups.is_empty();
            if !(is_old(stored.visible) || (is_acked && *offset <= read)) {
                continue;
            }
            if gone.len() == *room {
                collected.has_more = true;
                break;
            }

            gone.push(*offset);
            unread += u64::from(!is_acked);
            unread_by.extend(behind);
        }

        for offset in &gone {
            partition.remove(*offset);
            let readers = self
                .groups
                .values_mut()
                .filter_map(|readers| readers.get_mut(key));
            readers.for_each(|reader| drop(reader.take(*offset)));
        }

        *room -= gone.len();
        collected.acked += gone.len() as u64 - unread;
        if unread > 0 {
            collected.expired.push(Expired {
                partition: key.clone(),
                messages: unread,
                groups: Vec::from_iter(unread_by),
            });
            self.set_pending_for_all(key, now);
        }
    }
}

/// Removes up to `room` messages from the front while `is_done_with` returns true. Returns the
/// number removed, and whether that was all.
fn take_while(
    partition: &mut Partition,
    room: usize,
    is_done_with: impl Fn(u64, &Duration) -> bool,
) -> (u64, bool) {
    let mut count = 0;
    while let Some((offset, stored)) = partition.messages.first_key_value() {
        let offset = *offset;
        if !is_done_with(offset, &stored.visible) {
            break;
        }
        if count == room as u64 {
            return (count, false);
        }

        partition.remove(offset);
        partition.tail = offset;
        count += 1;
    }

    (count, true)
}
