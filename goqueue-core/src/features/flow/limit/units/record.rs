//! The record of the units of one limit: what is spent, and who waits. This code makes no calls.
//!
//! Times are microseconds since the Unix epoch, by the clock of the store.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    driver::RecordKey,
    limit::Rate,
    store::{Labels, OnMove, Owner, RecordKind},
    window::{MICROS_PER_MILLI, Window},
};

/// How long a waiter keeps its place after its turn. Its worker may have been killed.
const FORGOTTEN_AFTER: u64 = 5_000_000;
/// The most waiters that fit into the record. Further ones come after these, in no order.
const MAX_WAITERS: usize = 1_000;

pub(crate) const UNITS: RecordKind = RecordKind {
    name: "units",
    owner: Owner::None,
    on_move: OnMove::WithAllQueues { warning: None },
    labels: Labels::Nowhere,
};

pub(crate) fn units_key(limit: &str) -> RecordKey {
    UNITS.key(limit)
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Units {
    #[serde(flatten)]
    pub(super) window: Window,
    /// In the order of their arrival.
    waiting: Vec<Waiter>,
}

/// The token of a call, the units that it needs, and when it is forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Waiter(u32, u64, u64);

/// Returns for how long spent units count.
///
/// That is a hundredth longer than the window, and at most three seconds. The provider counts a request from its arrival, so
/// one that was slow on its way would otherwise still count there when the next one arrives.
pub(super) fn period(quota: Rate) -> u64 {
    let window = quota.window().as_micros() as u64;
    window + (window / 100).min(3_000_000)
}

impl Units {
    /// Removes the units that no longer count, and the waiters that are gone.
    pub(super) fn expire(&mut self, now: u64) {
        self.window.expire(now);
        self.waiting.retain(|Waiter(_, _, until)| *until > now);
    }

    /// Returns the units that count at this time in milliseconds, and the number of waiters.
    pub(crate) fn counts(mut self, now: u64) -> (u64, u32) {
        self.expire(now * MICROS_PER_MILLI);
        (self.window.used(), self.waiting.len() as u32)
    }

    /// Returns `None` if a call may spend its units now. Otherwise returns the earliest time at
    /// which it may, unless a correction frees units before.
    pub(super) fn turn(&self, token: u32, units: u64, quota: Rate, now: u64) -> Option<u64> {
        let most = u64::from(quota.count());
        let earlier = self.waiting.iter().take_while(|one| one.0 != token);

        // A call for more than the quota needs an empty window, or it would wait for ever.
        let ahead: u64 = earlier.map(|Waiter(_, units, _)| most.min(*units)).sum();
        match most.checked_sub(ahead + most.min(units)) {
            Some(left) => self.window.falls_to(left),
            // The units of an earlier waiter have to be spent and to expire first.
            None => Some(now + period(quota)),
        }
    }

    /// Adds a waiter, or lets it keep its place. A waiter that keeps coming back is renewed only
    /// shortly before it would be forgotten, so that most of its reads need no write.
    pub(super) fn enlist(&mut self, token: u32, units: u64, turn: u64, now: u64) {
        let until = turn + FORGOTTEN_AFTER;
        let has_room = self.waiting.len() < MAX_WAITERS;

        match self.waiting.iter_mut().find(|one| one.0 == token) {
            Some(own) if own.2 < now + FORGOTTEN_AFTER / 2 => own.2 = until,
            None if has_room => self.waiting.push(Waiter(token, units, until)),
            _ => {}
        }
    }

    /// Returns whether no other call waits before this one.
    pub(super) fn is_first(&self, token: u32) -> bool {
        self.waiting.first().is_none_or(|one| one.0 == token)
    }

    pub(super) fn leave(&mut self, token: u32) {
        self.waiting.retain(|one| one.0 != token);
    }

    /// Returns for how long the record is needed.
    pub(super) fn lifetime(&self, now: u64) -> Duration {
        let ends = self.waiting.iter().map(|Waiter(_, _, until)| *until);
        let end = ends.chain(self.window.end()).fold(now, u64::max);
        Duration::from_millis((end - now + FORGOTTEN_AFTER) / MICROS_PER_MILLI)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{driver::MAX_RECORD, store::encode};

    #[test]
    fn the_largest_record_fits_the_store() {
        let quota: Rate = "4000000000/5m".parse().unwrap();
        let now = 2_000_000_000_000_000;
        let many = u64::from(u32::MAX);

        let mut units = Units::default();
        for second in 0..303 {
            let until = now + second * 1_000_000;
            units.window.add(many, until, period(quota));
        }
        for token in (0..=u32::MAX).rev().take(5_000) {
            units.enlist(token, many, now, now);
        }

        assert_eq!(units.waiting.len(), MAX_WAITERS);
        assert!(encode(&units).value.len() <= MAX_RECORD);
    }
}
