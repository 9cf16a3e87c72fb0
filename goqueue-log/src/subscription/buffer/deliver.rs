//! Gives messages to the program, the partitions in turn, and follows the deliveries that it has.
//!
//! A fetched message spends its attempt when it is *confirmed*. That happens before the delivery if
//! the program has no other delivery, or if the message may have crashed a consumer. Otherwise it
//! happens just after, so that a program with many deliveries does not wait for a round trip for
//! each. A crash between the delivery and the confirmation costs no attempt, but a second such
//! crash makes the message a *suspect*, which is confirmed first.

use std::{
    collections::{BTreeMap, HashSet},
    task::{Context, Poll, Waker},
};

use tokio::time::Instant;

use super::{
    Buffer,
    last_attempts::Protection,
    partition::{More, Ready},
};
use crate::{
    config::Order,
    names::PartitionKey,
    store::{OpenMessage, Settled, Settlement, Verdict},
};

/// The program that reads the stream.
#[derive(Debug)]
pub(super) struct Consumer {
    /// The program's deliveries by number, until they are dropped or their settlement is stored.
    pub(super) held: BTreeMap<u64, Held>,
    next_number: u64,
    /// Its deliveries that are neither confirmed nor settled, including dropped ones.
    unconfirmed: BTreeMap<u64, OpenMessage>,
    next: Next,
    /// The partition whose timed-out message it received last.
    suspect: Option<PartitionKey>,
    /// How many protected deliveries it has received.
    pub(super) last_attempts: usize,
    /// Set while it waits for a message.
    waker: Option<Waker>,
    /// When the program was last woken, asked for a message or ended a delivery.
    active_at: Instant,
    is_stalled: bool,
    is_closed: bool,
}

#[derive(Debug)]
pub(super) struct Held {
    partition: PartitionKey,
    pub(super) since: Instant,
    pub(super) good_until: Instant,
    pub(super) protection: Protection,
    is_settling: bool,
}

/// The message that is confirmed before its delivery.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    None,
    Confirming(OpenMessage),
    Confirmed(OpenMessage),
}

impl Consumer {
    pub(super) fn new() -> Self {
        Self {
            held: BTreeMap::new(),
            next_number: 0,
            unconfirmed: BTreeMap::new(),
            next: Next::None,
            suspect: None,
            last_attempts: 0,
            waker: None,
            active_at: Instant::now(),
            is_stalled: false,
            is_closed: false,
        }
    }

    /// Returns the program's deliveries from these partitions: the key of each, and whether its
    /// settlement is being stored.
    pub(super) fn deliveries_of(&self, keys: &HashSet<&PartitionKey>) -> Vec<(PartitionKey, bool)> {
        let held = self
            .held
            .values()
            .filter(|held| keys.contains(&held.partition));
        held.map(|held| (held.partition.clone(), held.is_settling))
            .collect()
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            self.active_at = Instant::now();
            waker.wake();
        }
    }
}

impl Buffer {
    /// Returns the next message and the number of its delivery; `None` once the buffer is closed.
    pub(crate) fn poll(&mut self, cx: &Context<'_>) -> Poll<Option<(Ready, u64)>> {
        let now = Instant::now();
        self.consumer.active_at = now;
        if std::mem::take(&mut self.consumer.is_stalled) {
            self.wakers.supervisor.notify_one();
        }

        if let Some(key) = self.consumer.suspect.take() {
            self.change(&key, |partition| partition.suspect_until = None);
        }

        let next = self.deliver(now);
        if next.is_none() && !self.consumer.is_closed {
            self.consumer.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }

        self.consumer.waker = None;
        Poll::Ready(next)
    }

    fn deliver(&mut self, now: Instant) -> Option<(Ready, u64)> {
        self.pass_over_last_attempts(now);
        let mut key = self.to_deliver.front()?.clone();

        // Another subscriber may have fetched some of the expired messages, and the rest of the
        // partition's buffer would overtake them.
        while self.checked.order != Order::Stream
            && self.partitions.get(&key)?.ready().front()?.good_until <= now
        {
            self.give_back(&key);
            self.pass_over_last_attempts(now);
            key = self.to_deliver.front()?.clone();
        }

        let partition = self.partitions.get(&key)?;
        let first = partition.ready().front()?;
        let is_expired = first.good_until <= now;
        if is_expired && partition.fetching.is_some() {
            // The fetch may return this message again, and later ones must not overtake it.
            return None;
        }

        let protection = self.protection(first, now)?;
        let consumer = &mut self.consumer;
        let is_confirmed_first = match protection {
            Protection::None => consumer.held.is_empty() || first.is_suspect() || is_expired,
            Protection::Alone => true,
            Protection::OnTrial => false,
        };

        let open = first.open();
        let number = consumer.next_number;
        match &consumer.next {
            Next::Confirming(_) => return None,
            Next::Confirmed(confirmed) if *confirmed == open => consumer.next = Next::None,
            _ if is_confirmed_first => {
                consumer.next = Next::Confirming(open);
                self.wakers.confirm_now.notify_one();
                return None;
            }
            _ => {
                consumer.next = Next::None;
                consumer.unconfirmed.insert(number, open);
                self.wakers.confirm_soon.notify_one();
            }
        }

        let held = Held {
            partition: key.clone(),
            since: now,
            good_until: first.good_until,
            protection,
            is_settling: false,
        };
        consumer.held.insert(number, held);
        consumer.next_number += 1;
        consumer.last_attempts += usize::from(protection != Protection::None);
        consumer.suspect = (first.timeouts > 0).then(|| key.clone());

        self.to_deliver.rotate_left(1);
        let ready = self.change(&key, |partition| {
            partition.held += 1;
            partition.pop()
        });
        Some((ready??, number))
    }

    /// Wakes the program if there may be a message for it.
    pub(crate) fn wake_program(&mut self) {
        if !self.to_deliver.is_empty() {
            self.consumer.wake();
        }
    }

    /// Returns the message that the program waits for, if it has to be confirmed first.
    pub(crate) fn to_confirm_first(&self) -> Option<OpenMessage> {
        match &self.consumer.next {
            Next::Confirming(open) => Some(open.clone()),
            _ => None,
        }
    }

    pub(crate) fn confirmed_first(&mut self, open: &OpenMessage, outcome: Settled) {
        self.consumer.next = Next::Confirmed(open.clone());
        if outcome == Settled::Lost {
            self.consumer.next = Next::None;
            self.change(&open.partition, |p| p.retain(|ready| ready.open() != *open));
            self.note_gap(&open.partition);
        }

        self.wake_program();
    }

    /// Returns up to `limit` deliveries that have to be confirmed, and their numbers.
    pub(crate) fn to_confirm(&self, limit: usize) -> (Vec<OpenMessage>, Vec<u64>) {
        let now = Instant::now();
        let is_due = |(number, _): &(&u64, _)| {
            let held = self.consumer.held.get(number);
            held.is_none_or(|held| self.protection_of(held, now) != Protection::OnTrial)
        };

        let first = self.consumer.unconfirmed.iter().filter(is_due).take(limit);
        first.map(|(number, open)| (open.clone(), *number)).unzip()
    }

    pub(crate) fn has_unconfirmed(&self) -> bool {
        !self.consumer.unconfirmed.is_empty()
    }

    pub(crate) fn confirmed(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.consumer.unconfirmed.remove(number);
        }
    }

    /// Returns the timeout of a delivery.
    pub(crate) fn good_until(&self, number: u64) -> Option<Instant> {
        Some(self.consumer.held.get(&number)?.good_until)
    }

    /// Records the new timeout of a delivery.
    pub(crate) fn extend(&mut self, number: u64, until: Instant) {
        if let Some(held) = self.consumer.held.get_mut(&number) {
            held.good_until = until;
        }
    }

    /// Records that the program settles a delivery, and returns its timeout.
    pub(crate) fn settling(&mut self, number: u64) -> Option<Instant> {
        self.consumer.unconfirmed.remove(&number);
        let held = self.consumer.held.get_mut(&number)?;
        held.is_settling = true;

        let key = held.partition.clone();
        let good_until = held.good_until;
        self.change(&key, |partition| partition.settling += 1);
        Some(good_until)
    }

    /// Releases the buffered messages of a partition, and stops its delivery until a postponement
    /// or a release is stored.
    pub(crate) fn hold(&mut self, key: &PartitionKey) {
        self.change(key, |partition| partition.returning += 1);
        self.give_back(key);
    }

    /// Records that a settlement is stored or has failed. `number` is that of its delivery, if the
    /// program had the message.
    pub(crate) fn settled(
        &mut self,
        settlement: &Settlement,
        number: Option<u64>,
        is_stored: bool,
    ) {
        let holds_key = self.checked.order == Order::AfterEnding
            && matches!(settlement.verdict, Verdict::Retry { .. });
        if number.is_some() && (holds_key || !is_stored) {
            self.note_gap(&settlement.partition);
        }

        let is_returned = matches!(
            settlement.verdict,
            Verdict::Release | Verdict::Postpone { .. }
        );
        if is_returned || self.checked.is_serial() {
            self.change(&settlement.partition, |partition| {
                partition.returning = partition.returning.saturating_sub(is_returned.into());
                if is_returned || number.is_none() || partition.more == More::AfterSettling {
                    partition.more = More::Now;
                }
            });
        }

        if let Some(number) = number {
            self.end_delivery(number);
        }
    }

    /// Records that the program has dropped a delivery, with or without settling it.
    pub(crate) fn dropped(&mut self, number: u64) {
        if let Some(held) = self.consumer.held.get(&number)
            && !held.is_settling
        {
            self.note_gap(&held.partition.clone());
            self.end_delivery(number);
        }
    }

    fn end_delivery(&mut self, number: u64) {
        if let Some(held) = self.consumer.held.remove(&number) {
            self.consumer.active_at = Instant::now();
            self.change(&held.partition, |partition| {
                partition.held = partition.held.saturating_sub(1);
                partition.settling = partition.settling.saturating_sub(held.is_settling.into());
            });
            self.wake_program();
        }
    }

    /// Returns whether the program has left messages waiting for a visibility timeout, and has no
    /// delivery that is still in time. That lasts until it asks for a message.
    pub(crate) fn is_stalled(&mut self) -> bool {
        let now = Instant::now();
        let consumer = &mut self.consumer;

        let is_over = |held: &Held| held.good_until <= now && !held.is_settling;
        consumer.is_stalled |= !self.to_deliver.is_empty()
            && consumer.waker.is_none()
            && now >= consumer.active_at + self.checked.config.visibility_timeout
            && consumer.held.values().all(is_over);
        consumer.is_stalled
    }

    /// Ends the stream.
    pub(crate) fn close(&mut self) {
        self.consumer.is_closed = true;
        self.consumer.wake();
    }
}
