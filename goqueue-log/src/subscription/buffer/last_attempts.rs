//! Keeps a message that has timed out from dying in the crash that another message causes.
//!
//! Such a message is at risk in its *last attempt*. The first few of these attempts run *alone*, so
//! a crash has one culprit. Once the program has survived them, the timeouts probably had another
//! cause, such as an outage. Later last attempts then run beside other deliveries, but *on trial*:
//! they are confirmed so late that a crash does not count. Each attempt that ends without a crash
//! allows one more trial at a time. The surviving messages are acked before a crash, so with each
//! restart fewer messages come before the culprit, until it is among the first and goes alone.
//!
//! Every wait here has a limit, since a handler may hang. Other messages only wait briefly for a
//! last attempt. The last attempts of a consumer wait longer for each other, because the culprit is
//! almost always one of them.

use std::time::Duration;

use tokio::time::Instant;

use super::{Buffer, deliver::Held, partition::Ready};
use crate::config::Order;

/// The longest time for which other messages wait for a delivery. Without a limit, a program that
/// collects deliveries before it acks would hang.
const BRIEFLY: Duration = Duration::from_secs(10);
/// The longest time for which last attempts wait for a handler of a consumer.
const FOR_A_HANDLER: Duration = Duration::from_secs(15 * 60);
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
    /// Lets other partitions go before those whose last attempt has to wait for earlier ones.
    pub(super) fn pass_over_last_attempts(&mut self, now: Instant) {
        let first_of = |key| self.partitions.get(key)?.ready().front();
        let is_other = |key| first_of(key).is_some_and(|ready| !self.is_endangered(ready));

        if self.to_deliver.front().is_some_and(|key| !is_other(key))
            && self.next_protection(now).is_none()
            && let Some(place) = self.to_deliver.iter().position(is_other)
        {
            self.to_deliver.rotate_left(place);
        }
    }

    /// Returns how to deliver a message, or `None` if it has to wait for other deliveries.
    pub(super) fn protection(&self, ready: &Ready, now: Instant) -> Option<Protection> {
        let protection = match self.is_endangered(ready) {
            false => Protection::None,
            // Only a confirmation shows whether an expired message may still be delivered.
            true if ready.good_until <= now => {
                self.next_protection(now).and(Some(Protection::Alone))?
            }
            true => self.next_protection(now)?,
        };

        let is_in_the_way = |held: &Held| {
            [protection, held.protection].contains(&Protection::Alone)
                && now < held.since + self.briefly()
        };
        let mut held = self
            .consumer
            .held
            .values()
            .filter(|held| held.good_until > now);

        let has_to_wait = match self.checked.order {
            // Only the oldest delivery counts. Otherwise a program that collects deliveries would
            // wait again for each of them.
            Order::Stream => held.next().is_some_and(is_in_the_way),
            Order::AfterSettling | Order::AfterEnding => held.any(is_in_the_way),
        };
        (!has_to_wait).then_some(protection)
    }

    /// Returns how a delivery is protected at this time.
    pub(super) fn protection_of(&self, held: &Held, now: Instant) -> Protection {
        let longest = match self.checked.order {
            Order::Stream => self.briefly(),
            Order::AfterSettling | Order::AfterEnding => FOR_A_HANDLER,
        };

        if now < held.since + longest {
            held.protection
        } else {
            Protection::None
        }
    }

    /// Returns how to protect the next last attempt, or `None` if it has to wait for earlier ones.
    fn next_protection(&self, now: Instant) -> Option<Protection> {
        let is_open = |held: &&Held| self.protection_of(held, now) != Protection::None;
        let open = self.consumer.held.values().filter(is_open).count();

        match (self.consumer.last_attempts - open).checked_sub(ALONE) {
            Some(more) => (open <= more).then_some(Protection::OnTrial),
            // In a stream, only `Buffer::protection` decides how long these attempts wait.
            None => (open == 0 || self.checked.order == Order::Stream).then_some(Protection::Alone),
        }
    }

    fn is_endangered(&self, ready: &Ready) -> bool {
        ready.needs_protection(&self.checked)
    }

    fn briefly(&self) -> Duration {
        BRIEFLY.min(self.checked.config.visibility_timeout / 4)
    }
}
