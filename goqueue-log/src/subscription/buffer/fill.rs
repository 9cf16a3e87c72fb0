//! Decides what to fetch. Room is reserved before a fetch, so no message spends its visibility
//! timeout waiting for room in the buffer.

use std::collections::HashMap;

use tokio::time::Instant;

use super::{
    Buffer,
    partition::{More, Partition, Phase, Ready},
};
use crate::{
    names::PartitionKey,
    store::{OpenMessage, PrefetchPartition, PrefetchRequest, Receipt, Settled, SubscriberId},
    subscription::{PARTITIONS_AT_ONCE, random},
};

/// The size of a message, until the first ones are fetched.
pub(super) const ASSUMED_SIZE: usize = 16 * 1024;
/// One fetch may fill `1 / PARTS` of the buffer.
const PARTS: usize = 4;
/// The most messages per fetch, unless one batch is larger. Acks wait for the locks of a fetch.
const MESSAGES_AT_ONCE: usize = 2_000;

impl Buffer {
    fn bytes_per_fetch(&self) -> usize {
        self.checked.config.max_buffered_bytes / PARTS
    }

    fn is_full(&self) -> bool {
        self.bytes > self.checked.config.max_buffered_bytes - self.bytes_per_fetch()
    }

    pub(super) fn may_fetch(&self) -> bool {
        // Messages that wait behind running handlers can fill the buffer. Other keys then get one
        // message at a time.
        let is_starved = self.to_deliver.is_empty() && self.fetches == 0;
        !self.to_fetch.is_empty() && (!self.is_full() || is_starved)
    }

    /// Returns the next fetch, and reserves room for it until [`unreserve`](Buffer::unreserve).
    pub(crate) fn next_fetch(&mut self, me: &SubscriberId) -> Option<PrefetchRequest> {
        if !self.may_fetch() {
            return None;
        }

        let config = &self.checked.config;
        let receipt = Receipt(random());
        let max_bytes = self.bytes_per_fetch();
        let most = MESSAGES_AT_ONCE.max(config.batch_size);
        let max_messages = (max_bytes / self.message_size).clamp(1, most);
        let is_full = self.is_full();

        let mut partitions = Vec::new();
        while partitions.len() < PARTITIONS_AT_ONCE.min(max_messages)
            && let Some(key) = self.to_fetch.pop_front()
        {
            let Some(partition) = self.partitions.get_mut(&key) else {
                continue;
            };
            // A refused partition is fetched alone, so that it cannot fail the fetch of others.
            if partition.is_refused && !partitions.is_empty() {
                self.to_fetch.push_front(key);
                break;
            }

            partition.is_queued = false;
            let max = match partition.room(&self.checked) {
                Some(room) if !is_full => room,
                Some(_) if partition.held == 0 => 1,
                _ => continue,
            };

            partition.more = More::No;
            partition.fetching = Some(receipt);
            partition.is_fetch_stale = false;
            partitions.push(PrefetchPartition {
                partition: key,
                max,
                is_takeover: partition.is_takeover,
            });

            if partition.is_refused {
                break;
            }
        }

        if partitions.is_empty() {
            return None;
        }

        self.bytes += max_bytes;
        self.fetches += 1;

        Some(PrefetchRequest {
            topic: self.checked.topic.clone(),
            group: self.checked.group.clone(),
            subscriber: me.clone(),
            partitions,
            max_messages,
            max_bytes,
            visibility: config.visibility_timeout,
            is_serial: self.checked.is_serial(),
            receipt,
        })
    }

    /// Frees the room of a fetch, and sizes the next one by the messages of this one.
    pub(crate) fn unreserve<'a>(&mut self, fetched: impl Iterator<Item = &'a Ready>) {
        self.bytes -= self.bytes_per_fetch();
        self.fetches -= 1;

        let (count, bytes) = fetched.fold((0, 0), |(n, sum), ready| (n + 1, sum + ready.size()));
        self.message_size = usize::checked_div(bytes, count).unwrap_or(self.message_size);
        self.wakers.fetcher.notify_one();
    }

    /// Ends a fetch of a partition, unless the partition was removed meanwhile.
    fn end_fetch(
        &mut self,
        key: &PartitionKey,
        receipt: Receipt,
        end: impl FnOnce(&mut Partition),
    ) {
        self.change(key, |partition| {
            if partition.fetching.take_if(|own| *own == receipt).is_some() {
                end(partition);
            }
        });
    }

    /// Buffers the fetched messages of a partition. Returns them if they must not be delivered any
    /// more; the caller then has to release them.
    pub(crate) fn fetched(
        &mut self,
        key: &PartitionKey,
        receipt: Receipt,
        mut ready: Vec<Ready>,
        has_more: bool,
    ) -> Vec<Ready> {
        let more = match has_more {
            false => More::No,
            true if self.checked.is_serial() && !ready.is_empty() => More::AfterSettling,
            true => More::Now,
        };

        self.end_fetch(key, receipt, |partition| {
            partition.more = partition.more.max(more);
            partition.is_refused = false;
            partition.served_at.get_or_insert_with(Instant::now);

            if partition.is_fetch_stale {
                partition.returning += ready.len();
            } else if let [first, rest @ ..] = &ready[..] {
                partition.is_recurring |= !partition.is_takeover;
                partition.is_takeover = false;
                let is_alone = first.timeouts > 0 && rest.is_empty() && has_more;
                partition.suspect_until = is_alone.then_some(first.good_until);
                ready.drain(..).for_each(|one| partition.insert(one));
            }
        });

        self.wake_program();
        ready
    }

    /// Puts partitions that a fetch has not reached back at the front of the queue.
    pub(crate) fn not_fetched(&mut self, rest: &[PrefetchPartition], receipt: Receipt) {
        let queued = self.to_fetch.len();
        for wanted in rest {
            self.end_fetch(&wanted.partition, receipt, |p| p.more = More::Now);
        }
        self.to_fetch.rotate_left(queued);
    }

    /// Ends a fetch that has failed. It may have taken messages, which later ones must not
    /// overtake.
    pub(crate) fn fetch_failed(&mut self, request: &PrefetchRequest, is_refused: bool) {
        for wanted in &request.partitions {
            self.end_fetch(&wanted.partition, request.receipt, |partition| {
                if partition.is_refused {
                    // The partition was fetched alone and failed again. Count it as served, so that
                    // its turn can end.
                    partition.served_at.get_or_insert_with(Instant::now);
                }

                partition.more = More::Now;
                partition.is_takeover = true;
                partition.is_refused = is_refused;
            });
        }
    }

    /// Returns whether a partition depends on a poll to learn of new messages.
    pub(crate) fn needs_poll(&self) -> bool {
        self.partitions.values().any(|partition| {
            let is_known = partition.more == More::Now && partition.suspect_until.is_none();
            partition.phase == Phase::Reading && partition.fetching.is_none() && !is_known
        })
    }

    /// Records that these partitions have something to fetch.
    pub(crate) fn wake(&mut self, keys: &[PartitionKey]) {
        for key in keys {
            self.change(key, |partition| partition.more = More::Now);
        }
    }

    /// Returns all buffered messages, by partition.
    pub(crate) fn waiting(&self) -> Vec<OpenMessage> {
        let ready = self.partitions.values().flat_map(Partition::ready);
        ready.map(Ready::open).collect()
    }

    /// Extends the buffered messages that are still leased until `until`, and drops the others.
    pub(crate) fn extended(&mut self, waited: &[OpenMessage], still: &[Settled], until: Instant) {
        let outcomes: HashMap<_, _> = waited.iter().zip(still).collect();
        for same in waited.chunk_by(|a, b| a.partition == b.partition) {
            let lost = self.change(&same[0].partition, |partition| {
                let before = partition.ready().len();
                partition.retain(|ready| {
                    let outcome = outcomes.get(&ready.open());
                    if outcome == Some(&&Settled::Done) {
                        ready.good_until = until;
                    }
                    outcome != Some(&&Settled::Lost)
                });

                if partition.suspect_until.is_some() {
                    partition.suspect_until = partition.ready().back().map(|r| r.good_until);
                }
                before - partition.ready().len()
            });

            if lost > Some(0) {
                self.note_gap(&same[0].partition);
            }
        }
    }
}
