//! The cursor of a group in one partition, and its *open* messages: those that it has read and not
//! acked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::store::{DeliveryState, Receipt};

/// The position of one group in one partition.
#[derive(Debug, Default)]
pub(super) struct Reader {
    /// The highest offset read.
    pub(super) cursor: u64,
    /// Messages read and not acked.
    open: BTreeMap<u64, Open>,
    /// The open messages that are invisible, by the time they become visible.
    waiting: BTreeSet<(Duration, u64)>,
    /// The open messages that are visible.
    visible: BTreeSet<u64>,
    /// The open messages that were delivered before, and so must not be overtaken in a serial
    /// partition.
    begun: BTreeSet<u64>,
    /// The messages in `waiting` that block the partition.
    holding: BTreeSet<u64>,
}

#[derive(Debug)]
pub(super) struct Open {
    pub(super) attempt: u32,
    /// When it becomes visible; zero if it was released.
    pub(super) until: Duration,
    pub(super) receipt: Option<Receipt>,
    /// Whether the message was prefetched under `receipt`, and not confirmed.
    pub(super) is_unconfirmed: bool,
    /// How many earlier fetches have timed out.
    pub(super) timeouts: u32,
    pub(super) is_holding: bool,
    pub(super) last_error: Option<String>,
}

impl Open {
    /// Returns the number of deliveries to the program.
    pub(super) fn spent(&self) -> u32 {
        self.attempt - u32::from(self.is_unconfirmed && self.receipt.is_some())
    }
}

impl Reader {
    pub(super) fn at(offset: u64) -> Self {
        Self {
            cursor: offset,
            ..Self::default()
        }
    }

    pub(super) fn watermark(&self) -> u64 {
        match self.open.first_key_value() {
            Some((lowest, _)) => lowest - 1,
            None => self.cursor,
        }
    }

    pub(super) fn get(&self, offset: u64) -> Option<&Open> {
        self.open.get(&offset)
    }

    pub(super) fn states(&self, now: Duration) -> impl Iterator<Item = DeliveryState> {
        self.open.iter().map(move |(offset, open)| DeliveryState {
            offset: *offset,
            attempt: open.spent(),
            invisible_for: open.until.saturating_sub(now),
            is_holding: open.is_holding && open.until > now,
            last_error: open.last_error.clone(),
        })
    }

    /// Returns whether the delivery is the message's latest.
    pub(super) fn is_current(&self, offset: u64, receipt: Receipt) -> bool {
        self.open
            .get(&offset)
            .is_some_and(|open| open.receipt == Some(receipt))
    }

    /// Makes messages visible that are due.
    pub(super) fn promote(&mut self, now: Duration) {
        while let Some((until, offset)) = self.waiting.first().copied() {
            if until > now {
                break;
            }

            self.waiting.pop_first();
            self.holding.remove(&offset);
            self.visible.insert(offset);
        }
    }

    /// Returns whether there may be something to fetch, given the partition's head.
    pub(super) fn is_ready(&mut self, head: u64, now: Duration, is_serial: bool) -> bool {
        self.promote(now);
        match self.first_in_line() {
            _ if self.is_held() => false,
            Some((_, is_due)) if is_serial => is_due,
            _ => head > self.cursor || !self.visible.is_empty(),
        }
    }

    /// Returns whether an invisible message blocks the partition.
    pub(super) fn is_held(&self) -> bool {
        !self.holding.is_empty()
    }

    /// Returns whether a fetched message is neither settled nor timed out.
    pub(super) fn has_in_flight(&self) -> bool {
        let mut hidden = self.begun.difference(&self.visible);
        hidden.any(|offset| self.open[offset].receipt.is_some())
    }

    /// Returns the messages that have failed, and are not due yet.
    pub(super) fn waiting_for_retry(&self, now: Duration) -> Vec<u64> {
        let is_waiting =
            |open: &Open| open.until > now && open.receipt.is_none() && !open.is_holding;
        let begun = self.begun.iter().copied();
        begun
            .filter(|offset| is_waiting(&self.open[offset]))
            .collect()
    }

    /// Returns when the next invisible message becomes visible.
    pub(super) fn next_visible(&self) -> Option<Duration> {
        self.waiting.first().map(|(time, _)| *time)
    }

    /// Returns up to `max` open messages that may be delivered, by offset.
    pub(super) fn due(&self, max: usize) -> Vec<u64> {
        self.visible.iter().copied().take(max).collect()
    }

    /// Like `due`, but leaves out delayed messages that were never fetched.
    pub(super) fn due_again(&self, max: usize) -> Vec<u64> {
        let is_known =
            |offset: &u64| self.begun.contains(offset) || self.open[offset].until.is_zero();
        self.visible
            .iter()
            .copied()
            .filter(is_known)
            .take(max)
            .collect()
    }

    /// Returns the offsets of the open messages, except for delayed ones that are not visible yet.
    pub(super) fn unacked(&self, now: Duration) -> impl Iterator<Item = u64> {
        let open = self.open.iter();
        let open =
            open.filter(move |(offset, open)| open.until <= now || self.begun.contains(offset));
        open.map(|(offset, _)| *offset)
    }

    pub(super) fn has_acked(&self, offset: u64) -> bool {
        offset <= self.cursor && !self.open.contains_key(&offset)
    }

    /// Returns the message that must go first in a serial partition, if any, and whether it may be
    /// delivered now.
    pub(super) fn first_in_line(&self) -> Option<(u64, bool)> {
        let first = self.begun.first().copied()?;
        let is_due = self
            .begun
            .iter()
            .all(|offset| self.visible.contains(offset));
        Some((first, is_due))
    }

    /// Applies `change` to an open message, which is created if needed.
    pub(super) fn put(&mut self, offset: u64, now: Duration, change: impl FnOnce(&mut Open)) {
        let mut open = self.take(offset).unwrap_or(Open {
            attempt: 0,
            until: Duration::ZERO,
            receipt: None,
            is_unconfirmed: false,
            timeouts: 0,
            is_holding: false,
            last_error: None,
        });
        change(&mut open);

        if open.until > now {
            self.waiting.insert((open.until, offset));
            if open.is_holding {
                self.holding.insert(offset);
            }
        } else {
            self.visible.insert(offset);
        }
        if open.attempt > 0 || open.is_holding {
            self.begun.insert(offset);
        }

        self.open.insert(offset, open);
    }

    /// Removes an open message because it was acked or deleted.
    pub(super) fn take(&mut self, offset: u64) -> Option<Open> {
        let open = self.open.remove(&offset)?;
        self.waiting.remove(&(open.until, offset));
        self.visible.remove(&offset);
        self.begun.remove(&offset);
        self.holding.remove(&offset);
        Some(open)
    }

    /// Moves the cursor to `offset` and removes the open messages up to it.
    pub(super) fn skip_to(&mut self, offset: u64) {
        while let Some((lowest, _)) = self.open.first_key_value() {
            let lowest = *lowest;
            if lowest > offset {
                break;
            }
            self.take(lowest);
        }

        self.cursor = self.cursor.max(offset);
    }
}
