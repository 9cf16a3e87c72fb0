//! Counts what has happened to the messages of a subscription.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::observe::EventKind;

/// Counters of a subscription, as returned by [`Subscription::close`](super::Subscription::close).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SubscriptionReport {
    /// Messages delivered to the program.
    pub delivered: u64,
    /// Messages acked.
    pub acked: u64,
    /// Failed deliveries that will be retried.
    pub nacked: u64,
    /// Deliveries postponed.
    pub postponed: u64,
    /// Messages that became dead letters.
    pub dead_lettered: u64,
    /// Messages that failed for good, with dead letters disabled.
    pub dropped: u64,
    /// Messages fetched but returned before delivery.
    pub released: u64,
    /// Settlements without effect because the lease was lost.
    pub lease_lost: u64,
}

#[derive(Debug, Default)]
pub(super) struct Counts([AtomicU64; 8]);

const KINDS: [EventKind; 8] = [
    EventKind::Delivered,
    EventKind::Acked,
    EventKind::Nacked,
    EventKind::Postponed,
    EventKind::DeadLettered,
    EventKind::Dropped,
    EventKind::Released,
    EventKind::LeaseLost,
];

impl Counts {
    pub(super) fn add(&self, kind: EventKind, count: u64) {
        if let Some(index) = KINDS.iter().position(|k| *k == kind) {
            self.0[index].fetch_add(count, Ordering::Relaxed);
        }
    }

    pub(super) fn report(&self) -> SubscriptionReport {
        let count = |index: usize| self.0[index].load(Ordering::Relaxed);
        SubscriptionReport {
            delivered: count(0),
            acked: count(1),
            nacked: count(2),
            postponed: count(3),
            dead_lettered: count(4),
            dropped: count(5),
            released: count(6),
            lease_lost: count(7),
        }
    }
}
