//! Amounts that count for a while, such as the starts of a group or the units of a limit. This is a
//! part of their records.
//!
//! Times are microseconds since the Unix epoch, by the clock of the store.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::system::random_number;

/// The store's clock has milliseconds, and the record has microseconds.
pub(crate) const MICROS_PER_MILLI: u64 = 1_000;
/// Amounts within this fraction of the period share an entry, which bounds the size of a record.
const SLICES: u64 = 64;
/// The number of writes with refunds that a record remembers.
const REFUNDS: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Window {
    /// Until when amounts count, and their sums. Oldest first.
    recent: Vec<(u64, u64)>,
    /// The positions and tokens of the last writes with refunds, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    refunds: Vec<(u64, u32)>,
}

/// An amount that was counted but not used. A write may take effect although it seems to fail, and
/// removing an amount twice would exceed the limit. So each write with refunds has a token.
#[derive(Debug)]
pub(crate) struct Refund {
    until: u64,
    amount: u64,
    /// The last write with this refund: its position among all such writes of the record, and its
    /// token.
    sent: Mutex<Option<(u64, u32)>>,
}

impl Refund {
    /// Creates the refund of an amount that counts until this time.
    pub(crate) fn new(amount: u64, until: u64) -> Self {
        let sent = Mutex::default();
        Self {
            until,
            amount,
            sent,
        }
    }
}

impl Window {
    /// Removes what no longer counts.
    pub(crate) fn expire(&mut self, now: u64) {
        self.recent.retain(|(until, _)| *until > now);
    }

    pub(crate) fn used(&self) -> u64 {
        self.recent.iter().map(|(_, amount)| amount).sum()
    }

    /// Returns until when the last amount counts.
    pub(crate) fn end(&self) -> Option<u64> {
        self.recent.last().map(|(until, _)| *until)
    }

    /// Lets no amount count beyond this time.
    pub(crate) fn end_by(&mut self, end: u64) {
        for (until, _) in &mut self.recent {
            *until = end.min(*until);
        }
    }

    /// Returns from when at most `amount` still counts. `None` if that is so already.
    pub(crate) fn falls_to(&self, amount: u64) -> Option<u64> {
        let mut later = 0;
        let last_too_many = self.recent.iter().rfind(|(_, own)| {
            later += own;
            later > amount
        });
        last_too_many.map(|(until, _)| *until)
    }

    /// Counts an amount at least until this time. Returns the time of its entry, for a refund.
    pub(crate) fn add(&mut self, amount: u64, until: u64, period: u64) -> u64 {
        let slice = period / SLICES;
        match self.recent.last_mut() {
            Some(last) if last.0 / slice >= until / slice => {
                *last = (last.0.max(until), last.1 + amount);
                last.0
            }
            _ => {
                self.recent.push((until, amount));
                until
            }
        }
    }

    /// Removes refunded amounts, except those that an earlier write may have removed already.
    pub(crate) fn refund<'a>(&mut self, refunds: impl Iterator<Item = &'a Refund>, period: u64) {
        let next = self.refunds.last().map_or(0, |(position, _)| position + 1);
        let mut write = None;
        let slice = period / SLICES;

        for refund in refunds {
            let mut sent = refund.sent.lock();
            let has_failed = |(position, token): (u64, u32)| {
                let is_other = |other: &(u64, u32)| other.0 == position && other.1 != token;
                position == next || self.refunds.iter().any(is_other)
            };
            if !sent.is_none_or(has_failed) {
                continue;
            }
            *sent = Some(*write.get_or_insert_with(|| (next, random_number() as u32)));

            // An entry of another slice has only the amounts of other jobs.
            let mut entries = self.recent.iter_mut();
            let own = entries
                .find(|(until, _)| *until >= refund.until && until / slice == refund.until / slice);
            if let Some((_, amount)) = own {
                *amount = amount.saturating_sub(refund.amount);
            }
        }

        self.recent.retain(|(_, amount)| *amount > 0);
        self.refunds.extend(write);
        self.refunds
            .drain(..self.refunds.len().saturating_sub(REFUNDS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refund_removes_its_own_amount_once_however_often_it_is_sent() {
        const HOUR: u64 = 3_600_000_000;
        let with_fifty = |until| {
            let mut window = Window::default();
            window.add(50, until, HOUR);
            window
        };
        let new = || Refund::new(1, HOUR * 2);
        let send = |window: &mut Window, refund: &Refund| {
            window.refund([refund].into_iter(), HOUR);
            window.used()
        };

        let mut window = with_fifty(HOUR * 2);
        let refund = new();

        // This write loses against that of another worker.
        send(&mut with_fifty(HOUR * 2), &refund);
        assert_eq!(send(&mut window, &new()), 49);
        assert_eq!([(); 2].map(|()| send(&mut window, &refund)), [48, 48]);

        for _ in 0..20 {
            send(&mut window, &new());
        }
        assert_eq!(send(&mut window, &refund), 28);
        assert_eq!(send(&mut with_fifty(HOUR * 4), &new()), 50);
    }
}
