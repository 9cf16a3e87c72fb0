//! Keeps a message that has timed out from dying in the crash that another message causes.
//!
//! The first last attempts of such messages go alone, so a crash has one culprit. Once the program has survived
//! some, the timeouts probably had another cause, such as an outage. Further ones then run beside other
//! deliveries, but *on trial*: they are confirmed so late that a crash does not count. Each survivor allows one more of
//! them at a time. The survivors are acked before a crash, so with each restart fewer messages come before the culprit,
//! until it is among the first and goes alone.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    Buffer,
    deliver::{Consumer, Held},
    partition::Ready,
};
use crate::config::Order;

/// The longest time for which an unsettled delivery of a stream is protected. Without a limit, a program that collects
/// deliveries before it acks would hang. A handler needs no limit, since it does not wait for other messages.
const PROTECTED_FOR: Duration = Duration::from_secs(10);
/// How many last attempts of a subscription go alone.
const ALONE: usize = 3;

/// How a delivery is protected from crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    None,
    Alone,
    OnTrial,
}

impl Buffer {
    /// Returns how to deliver a message, or `None` if it has to wait for other deliveries.
    pub(super) fn protection(&self, ready: &Ready, now: Instant) -> Option<Protection> {
        let Consumer {
            held,
            last_attempts,
            ..
        } = &self.consumer;
        let mut protection = Protection::None;
        if ready.needs_protection(self.checked.config.retry.max_attempts) {
            let is_open = |held: &&Held| self.protection_of(held, now) != Protection::None;
            let open = held.values().filter(is_open).count();
            protection = match (last_attempts - open).checked_sub(ALONE) {
                Some(more) if open > more => return None,
                // Only a confirmation shows whether an expired message may still be delivered.
                Some(_) if ready.good_until > now => Protection::OnTrial,
                _ => Protection::Alone,
            };
        }
        let oldest = held.values().find(|held| held.good_until > now);
        let has_to_wait = oldest.is_some_and(|oldest| {
            [protection, oldest.protection].contains(&Protection::Alone)
                && self.is_protected(oldest, now)
        });
        (!has_to_wait).then_some(protection)
    }

    /// Returns how a delivery is protected at this time.
    pub(super) fn protection_of(&self, held: &Held, now: Instant) -> Protection {
        match self.is_protected(held, now) {
            true => held.protection,
            false => Protection::None,
        }
    }

    fn is_protected(&self, held: &Held, now: Instant) -> bool {
        let longest = PROTECTED_FOR.min(self.checked.config.visibility_timeout / 4);
        self.checked.order != Order::Stream || now < held.since + longest
    }
}
