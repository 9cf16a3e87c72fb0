//! Finds leased partitions with messages, and fetches from them. `store/mod.rs` defines cursors,
//! open messages and receipts.

use std::ops::Bound;
use std::time::Duration;

use crate::{
    PartitionKey,
    store::{
        Delivered, GroupPartition, PrefetchPartition, PrefetchRequest, Prefetched, ReadyRequest,
        SubscriberId,
    },
};

use super::{partition::Partition, reader::Reader, state::State};

/// What one call may still return.
struct Budget {
    messages: usize,
    bytes: usize,
    is_untouched: bool,
}

impl Budget {
    /// Returns whether a message fits. Once a message does not fit, all later messages are refused
    /// too.
    fn spend(&mut self, bytes: usize) -> bool {
        let fits = self.messages > 0 && (bytes <= self.bytes || self.is_untouched);
        self.messages = if fits { self.messages - 1 } else { 0 };
        self.bytes = self.bytes.saturating_sub(bytes);
        self.is_untouched = false;
        fits
    }
}

impl State {
    pub(super) fn fetch(&mut self, request: &PrefetchRequest) -> Vec<Prefetched> {
        let mut budget = Budget {
            messages: request.max_messages,
            bytes: request.max_bytes,
            is_untouched: true,
        };

        let mut results = Vec::new();
        for wanted in &request.partitions {
            let fetched = self.fetch_one(request, wanted, &mut budget);
            let fetched = fetched.unwrap_or_default();
            if budget.messages == 0 && fetched.messages.is_empty() {
                break;
            }
            results.push(fetched);
        }

        results
    }

    fn fetch_one(
        &mut self,
        request: &PrefetchRequest,
        wanted: &PrefetchPartition,
        budget: &mut Budget,
    ) -> Option<Prefetched> {
        let now = self.now;
        let at = &GroupPartition {
            topic: request.topic.clone(),
            group: request.group.clone(),
            partition: wanted.partition.clone(),
        };
        let max = wanted.max.min(request.max_messages);
        let mut fetched = Prefetched::default();
        if !self.is_leased_to(at, &request.subscriber) {
            fetched.is_lease_lost = true;
            return Some(fetched);
        }

        let topic = self.topics.get_mut(&at.topic)?;
        let partition = topic.partitions.get(&at.partition)?;
        let readers = topic.groups.get_mut(&at.group)?;
        let reader = readers.entry(at.partition.clone()).or_default();
        reader.promote(now);

        let offsets = if reader.is_held() || (wanted.is_takeover && reader.has_in_flight()) {
            Vec::new()
        } else if request.is_serial {
            choose_serially(reader, partition, now, max)
        } else {
            choose(reader, partition, now, max)
        };
        if offsets.is_empty() {
            let next = reader.next_visible().unwrap_or(now);
            topic.set_pending(&at.group, &at.partition, next);
            return None;
        }

        for offset in offsets {
            let message = &partition.messages[&offset].message;
            if !budget.spend(message.size()) {
                // The cursor has passed the message, so it waits as an open one.
                reader.put(offset, now, |_| {});
                continue;
            }

            reader.put(offset, now, |open| {
                open.timeouts = open.timeouts.saturating_add(open.receipt.is_some().into());
                fetched.timeouts.push(open.timeouts);
                fetched
                    .interrupted
                    .push(open.receipt.is_some() && !open.is_unconfirmed);

                open.attempt = open.spent().saturating_add(1);
                open.until = now.saturating_add(request.visibility);
                open.receipt = Some(request.receipt);
                open.is_unconfirmed = true;
                open.is_holding = false;

                fetched.messages.push(Delivered {
                    message: message.clone(),
                    attempt: open.attempt,
                });
            });
        }

        fetched.has_more = reader.is_ready(partition.head, now, false);
        Some(fetched)
    }

    pub(super) fn ready(&mut self, request: &ReadyRequest) -> Vec<PartitionKey> {
        let now = self.now;
        let leases = &self.leases;
        let Some(topic) = self.topics.get_mut(&request.topic) else {
            return Vec::new();
        };
        let Some(readers) = topic.groups.get_mut(&request.group) else {
            return Vec::new();
        };

        let mut is_ready = |at: &GroupPartition| {
            let partition = topic.partitions.get(&at.partition);
            partition.is_some_and(|partition| match readers.get_mut(&at.partition) {
                Some(reader) => reader.is_ready(partition.head, now, request.is_serial),
                None => partition.head > 0,
            })
        };

        let mine = leases.iter().filter(|(at, lease)| {
            at.topic == request.topic
                && at.group == request.group
                && lease.subscriber == request.subscriber
                && lease.until > now
        });
        let mine = mine.map(|(at, _)| at);
        let ready = mine.filter(|at| is_ready(at));
        ready.map(|at| at.partition.clone()).collect()
    }

    fn is_leased_to(&self, at: &GroupPartition, subscriber: &SubscriberId) -> bool {
        let lease = self.leases.get(at);
        lease.is_some_and(|lease| lease.subscriber == *subscriber && lease.until > self.now)
    }
}

/// Returns visible open messages and those after the cursor, in order.
fn choose(reader: &mut Reader, partition: &Partition, now: Duration, max: usize) -> Vec<u64> {
    let mut chosen = due(reader, partition, |reader| reader.due(max));
    chosen.extend(read_on(reader, partition, now, max - chosen.len()));
    chosen
}

/// Returns the next messages to deliver when none may overtake a delivered one.
fn choose_serially(
    reader: &mut Reader,
    partition: &Partition,
    now: Duration,
    max: usize,
) -> Vec<u64> {
    match reader.first_in_line() {
        Some((_, true)) => due(reader, partition, |reader| reader.due_again(max)),
        Some((_, false)) => Vec::new(),
        None => choose(reader, partition, now, max),
    }
}

/// Returns the open messages that `find` chooses. Drops those whose message was deleted.
fn due(reader: &mut Reader, partition: &Partition, find: impl Fn(&Reader) -> Vec<u64>) -> Vec<u64> {
    loop {
        let mut due = find(reader);
        let before = due.len();
        due.retain(|offset| {
            let is_there = partition.messages.contains_key(offset);
            if !is_there {
                reader.take(*offset);
            }
            is_there
        });

        if due.len() == before {
            return due;
        }
    }
}

/// Returns up to `max` visible messages after the cursor and advances it. Messages that are not
/// visible yet become open.
fn read_on(reader: &mut Reader, partition: &Partition, now: Duration, max: usize) -> Vec<u64> {
    let mut read = Vec::new();
    if max == 0 {
        return read;
    }

    let behind = (Bound::Excluded(reader.cursor), Bound::Unbounded);
    for (offset, stored) in partition.messages.range(behind) {
        reader.cursor = *offset;
        if stored.visible > now {
            reader.put(*offset, now, |open| open.until = stored.visible);
            continue;
        }

        read.push(*offset);
        if read.len() == max {
            return read;
        }
    }

    reader.cursor = partition.head;
    read
}
