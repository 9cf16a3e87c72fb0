//! What a subscription knows about one partition that it has leased.

use std::collections::VecDeque;

use tokio::time::Instant;

use crate::{
    config::{Checked, Order},
    store::{Delivered, OpenMessage, Receipt, Settlement, Verdict},
};

/// About how much memory a buffered message takes besides its texts, and how much more its map of
/// metadata takes, with each entry.
const MESSAGE_OVERHEAD: usize = 256;
const MAP_OVERHEAD: usize = 512;
const ENTRY_OVERHEAD: usize = 96;

/// A fetched message.
#[derive(Debug)]
pub(crate) struct Ready {
    pub(crate) delivered: Delivered,
    pub(crate) receipt: Receipt,
    /// Until when no other consumer receives it, by this program's clock.
    pub(crate) good_until: Instant,
    /// How many of its earlier fetches have timed out.
    pub(crate) timeouts: u32,
    /// Whether its last fetch has timed out while the program had the message, and not in the
    /// buffer.
    pub(crate) was_interrupted: bool,
}

impl Ready {
    /// Returns whether the message may have crashed its consumer. A single timeout is too common to
    /// suggest that.
    pub(super) fn is_suspect(&self) -> bool {
        self.timeouts > 1
    }

    /// Returns an upper bound for the number of consumers that were lost while they handled the
    /// message. Each lost consumer adds a timeout and an attempt, but so does a timeout in the
    /// buffer plus an ordinary failure.
    pub(crate) fn losses(&self) -> u32 {
        self.timeouts.min(self.delivered.attempt.saturating_sub(1))
    }

    /// Returns whether the crash of another message would make it a dead letter.
    pub(super) fn needs_protection(&self, checked: &Checked) -> bool {
        let attempt = self.delivered.attempt;
        let is_last = attempt >= checked.max_attempts || self.losses() >= checked.max_losses - 1;
        is_last && (self.is_suspect() || (self.timeouts > 0 && attempt > 1))
    }

    pub(crate) fn open(&self) -> OpenMessage {
        OpenMessage {
            partition: self.delivered.message.partition.clone(),
            offset: self.offset(),
            receipt: self.receipt,
        }
    }

    pub(crate) fn settlement(&self, verdict: Verdict) -> Settlement {
        Settlement {
            partition: self.delivered.message.partition.clone(),
            offset: self.offset(),
            receipt: self.receipt,
            verdict,
        }
    }

    fn offset(&self) -> u64 {
        self.delivered.message.offset
    }

    /// Returns about how much memory it takes.
    pub(super) fn size(&self) -> usize {
        let message = &self.delivered.message;
        let map = match message.metadata.len() {
            0 => 0,
            entries => MAP_OVERHEAD + entries * ENTRY_OVERHEAD,
        };
        MESSAGE_OVERHEAD + map + message.size()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Reading,
    /// Its turn is over: buffered messages are delivered, and no more are fetched.
    Finishing,
    /// Since this time, buffered messages are returned to the backend.
    Leaving(Instant),
}

/// Whether the backend may have something to fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum More {
    No,
    /// Once the message in flight is settled, since fetches are serial.
    AfterSettling,
    Now,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) phase: Phase,
    /// The buffered messages by offset, and their size.
    ready: VecDeque<Ready>,
    bytes: usize,
    /// The number of deliveries that the program has, and how many of them it has settled.
    pub(super) held: usize,
    pub(super) settling: usize,
    /// Released and postponed messages whose settlement is not stored yet. A fetch would overtake
    /// them.
    pub(super) returning: usize,
    pub(super) more: More,
    /// The receipt of the fetch in flight.
    pub(super) fetching: Option<Receipt>,
    /// Whether messages were withdrawn during that fetch, so that the fetched messages would
    /// overtake them.
    pub(super) is_fetch_stale: bool,
    /// Whether messages may be in flight that this subscription does not know.
    pub(super) is_takeover: bool,
    /// Whether the backend has refused the partition's last fetch. It is then fetched alone, so
    /// that other partitions do not fail with it.
    pub(super) is_refused: bool,
    /// Set if a timed-out message came alone. The backend may count attempts when it fetches, so
    /// nothing is fetched until the program asks for another message, or this one times out.
    pub(super) suspect_until: Option<Instant>,
    /// When its first fetch returned.
    pub(super) served_at: Option<Instant>,
    /// When it last had a buffered message or a delivery.
    pub(super) active_at: Instant,
    /// Whether more than one fetch has returned messages.
    pub(super) is_recurring: bool,
    /// Whether it is in the buffer's queue for a fetch.
    pub(super) is_queued: bool,
}

impl Partition {
    pub(super) fn new() -> Self {
        Self {
            phase: Phase::Reading,
            ready: VecDeque::new(),
            bytes: 0,
            held: 0,
            settling: 0,
            returning: 0,
            more: More::Now,
            fetching: None,
            is_fetch_stale: false,
            is_takeover: true,
            is_refused: false,
            suspect_until: None,
            served_at: None,
            active_at: Instant::now(),
            is_recurring: false,
            is_queued: false,
        }
    }

    pub(super) fn ready(&self) -> &VecDeque<Ready> {
        &self.ready
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Buffers a message. It replaces an earlier copy, which has timed out in the buffer.
    pub(super) fn insert(&mut self, ready: Ready) {
        match self
            .ready
            .binary_search_by_key(&ready.offset(), Ready::offset)
        {
            Ok(place) => self.ready[place] = ready,
            Err(place) => {
                self.bytes += ready.size();
                self.ready.insert(place, ready);
            }
        }
    }

    pub(super) fn pop(&mut self) -> Option<Ready> {
        let ready = self.ready.pop_front()?;
        self.bytes = self.bytes.saturating_sub(ready.size());
        if self.ready.is_empty() {
            // Otherwise each drained partition would keep the memory of a full batch.
            (self.ready, self.bytes) = (VecDeque::new(), 0);
        }
        Some(ready)
    }

    pub(super) fn retain(&mut self, keep: impl FnMut(&mut Ready) -> bool) {
        self.ready.retain_mut(keep);
        self.bytes = self.ready.iter().map(Ready::size).sum();
    }

    /// Removes the buffered messages, which the caller has to release.
    pub(super) fn withdraw(&mut self) -> Vec<Ready> {
        self.returning += self.ready.len();
        self.bytes = 0;
        self.is_fetch_stale = true;
        self.suspect_until = None;
        std::mem::take(&mut self.ready).into()
    }

    pub(super) fn may_deliver(&self, order: Order) -> bool {
        !self.ready.is_empty() && (order == Order::Stream || self.held == 0)
    }

    /// Returns how many messages to fetch now, if any.
    pub(super) fn room(&self, checked: &Checked) -> Option<usize> {
        if checked.order == Order::AfterEnding && self.ready.len() + self.held > 0 {
            // A serial fetch would return nothing.
            return None;
        }

        let batch = checked.config.batch_size;
        let room = batch.saturating_sub(self.ready.len());
        let may_fetch = self.phase == Phase::Reading
            && self.more == More::Now
            && self.fetching.is_none()
            && self.returning == 0
            && room * 2 >= batch
            && self
                .suspect_until
                .is_none_or(|until| until <= Instant::now());
        may_fetch.then_some(room)
    }

    /// Returns whether its lease can be released without delaying a message.
    pub(super) fn is_idle(&self) -> bool {
        let has_work = match self.phase {
            Phase::Reading => self.held > 0 || self.more == More::Now,
            Phase::Finishing => self.settling > 0,
            Phase::Leaving(_) => false,
        };

        self.ready.is_empty() && self.fetching.is_none() && self.returning == 0 && !has_work
    }
}
