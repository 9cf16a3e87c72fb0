//! The state that the tasks of a subscription share: its partitions, their fetched messages, and
//! the deliveries that the program has. Does no I/O.
//!
//! This file adds and removes partitions. `fill.rs` decides what to fetch, and `deliver.rs` what to
//! give to the program. `last_attempts.rs` protects messages from the crashes of others.

mod deliver;
mod fill;
mod last_attempts;
mod partition;

use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

use self::{
    deliver::Consumer,
    partition::{Partition, Phase},
};
use super::{acker::WeakAnswers, share::Leased};
use crate::{
    config::{Checked, Order},
    names::PartitionKey,
};
pub(super) use partition::Ready;

/// How long a partition that is given up keeps its lease for a call that hangs.
pub(super) const STOP_WAIT: Duration = Duration::from_secs(30);

/// Wakes the tasks of a subscription.
#[derive(Debug, Default)]
pub(super) struct Wakers {
    pub(super) supervisor: Notify,
    pub(super) fetcher: Notify,
    /// The program waits until the attempt of its next message is stored.
    pub(super) confirm_now: Notify,
    /// The program has a delivery whose attempt is not stored.
    pub(super) confirm_soon: Notify,
}

#[derive(Debug)]
pub(super) struct Buffer {
    checked: Arc<Checked>,
    wakers: Arc<Wakers>,
    answers: WeakAnswers,
    partitions: HashMap<PartitionKey, Partition>,
    /// The partitions with room for a fetch, the next one first.
    to_fetch: VecDeque<PartitionKey>,
    /// The partitions with a message that may be delivered now, the next one first.
    to_deliver: VecDeque<PartitionKey>,
    /// The size of the buffered messages, and of what the fetches in flight may return.
    bytes: usize,
    /// The number of fetches in flight.
    fetches: usize,
    /// The average size of the messages of the last fetch.
    message_size: usize,
    /// The number of partitions that are not idle, and how many of those are leaving.
    busy: usize,
    busy_leaving: usize,
    /// The supervisor is woken when `busy` falls to this number.
    refill_at: Option<usize>,
    consumer: Consumer,
}

impl Buffer {
    pub(super) fn new(checked: Arc<Checked>, wakers: Arc<Wakers>, answers: WeakAnswers) -> Self {
        Self {
            checked,
            wakers,
            answers,
            partitions: HashMap::new(),
            to_fetch: VecDeque::new(),
            to_deliver: VecDeque::new(),
            bytes: 0,
            fetches: 0,
            message_size: fill::ASSUMED_SIZE,
            busy: 0,
            busy_leaving: 0,
            refill_at: None,
            consumer: Consumer::new(),
        }
    }

    /// Changes a partition, updates the queues and sums, and wakes the tasks that have work now.
    fn change<T>(
        &mut self,
        key: &PartitionKey,
        change: impl FnOnce(&mut Partition) -> T,
    ) -> Option<T> {
        let is_leaving = |p: &Partition| matches!(p.phase, Phase::Leaving(_)) && !p.is_idle();
        let partition = self.partitions.get_mut(key)?;

        let was_empty = partition.ready().is_empty();
        let was_leaving = is_leaving(partition);
        let was_idle = partition.is_idle();
        let was_active = !was_empty || partition.held > 0;
        let was_held = partition.held > 0;
        let could_deliver = partition.may_deliver(self.checked.order);

        self.bytes -= partition.bytes();
        let changed = change(partition);
        self.bytes += partition.bytes();

        match (could_deliver, partition.may_deliver(self.checked.order)) {
            (false, true) => self.to_deliver.push_back(key.clone()),
            (true, false) => {
                if let Some(place) = self.to_deliver.iter().rposition(|other| other == key) {
                    self.to_deliver.remove(place);
                }
            }
            _ => {}
        }

        if !partition.is_queued && partition.room(&self.checked).is_some() {
            partition.is_queued = true;
            self.to_fetch.push_back(key.clone());
        }

        let has_handler_left = was_held
            && partition.held == 0
            && self.checked.order != Order::Stream
            && matches!(partition.phase, Phase::Leaving(_));
        if was_active && partition.held == 0 {
            partition.active_at = Instant::now();
        }

        self.busy += usize::from(was_idle);
        self.busy -= usize::from(partition.is_idle());
        self.busy_leaving += usize::from(is_leaving(partition));
        self.busy_leaving -= usize::from(was_leaving);

        let is_low = self.refill_at.take_if(|low| self.busy <= *low).is_some();
        if is_low || has_handler_left || (was_leaving && self.busy_leaving == 0) {
            self.wakers.supervisor.notify_one();
        }
        if self.may_fetch() {
            self.wakers.fetcher.notify_one();
        }

        Some(changed)
    }

    /// Starts to read partitions.
    pub(super) fn add<'a>(&mut self, keys: impl Iterator<Item = &'a PartitionKey>) {
        let mut new = HashSet::new();
        for key in keys {
            if !self.partitions.contains_key(key) {
                self.partitions.insert(key.clone(), Partition::new());
                self.busy += 1;
                self.change(key, |_| ());
                new.insert(key);
            }
        }

        // The program may still have deliveries from an earlier lease of these partitions.
        for (key, is_settling) in self.consumer.deliveries_of(&new) {
            self.change(&key, |partition| {
                partition.held += 1;
                partition.settling += usize::from(is_settling);
            });
        }
    }

    /// Releases the buffered messages of a partition, so that it is fetched again.
    fn give_back(&mut self, key: &PartitionKey) {
        let withdrawn = self.change(key, Partition::withdraw).unwrap_or_default();
        if let Some(answers) = self.answers.upgrade() {
            answers.release(withdrawn);
        }
    }

    /// Records that a message of a partition may come again. Where messages go one at a time, the
    /// buffered ones must not overtake it.
    fn note_gap(&mut self, key: &PartitionKey) {
        if self.checked.order != Order::Stream {
            self.give_back(key);
        }
    }

    /// Returns whether no message is being fetched, buffered, handled or settled.
    pub(super) fn is_idle(&self) -> bool {
        self.busy == 0 && self.consumer.held.is_empty()
    }

    /// Returns whether a message is buffered.
    pub(super) fn is_filled(&self) -> bool {
        self.partitions.values().any(|p| !p.ready().is_empty())
    }

    /// Releases all buffered messages, and those of the fetches in flight.
    pub(super) fn give_all_back(&mut self) {
        for key in self.partitions() {
            self.give_back(&key);
        }
    }

    /// Wakes the supervisor when half of the busy partitions have become idle.
    pub(super) fn ask_for_refill(&mut self) {
        self.refill_at = Some(self.busy / 2);
        if self.busy == 0 {
            self.wakers.supervisor.notify_one();
        }
    }

    /// Stops fetching from partitions whose turn is over. Their buffered messages are still
    /// delivered.
    pub(super) fn finish(&mut self, keys: &[PartitionKey]) {
        for key in keys {
            self.change(key, |partition| {
                if partition.phase == Phase::Reading {
                    partition.phase = Phase::Finishing;
                }
            });
        }
    }

    /// Stops reading partitions. Returns their buffered messages, which the caller has to release.
    pub(super) fn leave(&mut self, keys: &[PartitionKey]) -> Vec<Ready> {
        let leave = |partition: &mut Partition| {
            if !matches!(partition.phase, Phase::Leaving(_)) {
                partition.phase = Phase::Leaving(Instant::now());
            }
            partition.withdraw()
        };

        let withdrawn = keys.iter().filter_map(|key| self.change(key, leave));
        withdrawn.flatten().collect()
    }

    /// Removes partitions that have no buffered messages, without waiting for their calls.
    pub(super) fn remove(&mut self, keys: &[PartitionKey]) {
        for key in keys {
            self.change(key, |partition| {
                (partition.fetching, partition.returning) = (None, 0);
            });
            self.partitions.remove(key);
        }
    }

    /// Removes and returns the partitions whose leases can be released. Also returns how many of
    /// them still have a call that hangs.
    pub(super) fn take_left(&mut self) -> (Vec<PartitionKey>, usize) {
        let mut left = Vec::new();
        let mut hanging = 0;
        for (key, partition) in &self.partitions {
            match partition.phase {
                // After a reset, only the lease keeps another consumer from running this key beside
                // the handler.
                _ if partition.held > 0 && self.checked.order != Order::Stream => continue,
                Phase::Finishing | Phase::Leaving(_) if partition.is_idle() => {}
                Phase::Leaving(since) if since.elapsed() >= STOP_WAIT => hanging += 1,
                _ => continue,
            }
            left.push(key.clone());
        }

        self.remove(&left);
        (left, hanging)
    }

    /// Returns whether a partition keeps its lease for a running handler.
    pub(super) fn has_handlers(&self) -> bool {
        self.checked.order != Order::Stream && self.partitions.values().any(|p| p.held > 0)
    }

    /// Returns whether a partition that is given up still waits for a call.
    pub(super) fn is_leaving(&self) -> bool {
        self.busy_leaving > 0
    }

    /// Returns the leased partitions, by key.
    pub(super) fn partitions(&self) -> Vec<PartitionKey> {
        let mut keys: Vec<_> = self.partitions.keys().cloned().collect();
        keys.sort_unstable();
        keys
    }

    /// Describes the leased partitions for a plan.
    pub(super) fn leased(&self) -> Vec<Leased> {
        let leased = self.partitions.iter().map(|(key, partition)| Leased {
            key: key.clone(),
            is_given_up: partition.phase != Phase::Reading,
            is_finishing: partition.phase == Phase::Finishing,
            idle_since: partition.is_idle().then_some(partition.active_at),
            is_recurring: partition.is_recurring,
            served_at: partition.served_at,
            held: partition.held,
        });
        leased.collect()
    }
}
