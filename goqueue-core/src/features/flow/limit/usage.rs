//! The record of one limit: who holds how much of it, and when jobs have started. Times are by the
//! clock of the store.
//!
//! The record has an entry per worker, not per job. A worker reuses its permits and takes starts in
//! advance, so the number of calls does not grow with the jobs. Entries hold totals and expire, so
//! a lost reply or a lost worker leaks nothing.
//!
//! A start counts from when it is granted until one window after it was used. So no delay between
//! the store and the handler lets two windows overlap. A token bucket would allow twice the rate in
//! one window.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Limit, share::Share};
use crate::{
    driver::RecordKey,
    job::QueueName,
    store::{Entry, Labels, OnMove, Owner, RecordKind, Setting, Write, millis},
};

/// The window is divided into this many parts. Starts within one part share an entry, which has the
/// time of the last start.
pub(super) const PARTS: u32 = 100;
/// The maximum numbers of entries, so that the record fits the store.
const MAX_HOLDERS: usize = 250;
pub(super) const MAX_WAITING: usize = 16;
/// How long a worker waits before others leave room for it, in milliseconds.
const YIELD_AFTER: u64 = 2_000;
/// How long the entry of a waiting worker is valid, in milliseconds.
pub(super) const WAITS_FOR: u64 = 5_000;
/// How long the record outlives its content, in milliseconds.
const KEPT: u64 = 60_000;

pub(crate) const USAGE: RecordKind = RecordKind {
    name: "permits",
    owner: Owner::None,
    on_move: OnMove::Setting(Setting::LimitUsage),
    labels: Labels::Nowhere,
};

pub(super) fn usage_key(name: &str) -> RecordKey {
    USAGE.key(name)
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Usage {
    pub(super) holders: Vec<Holder>,
    /// Times with their number of starts, the oldest first.
    started: Vec<(u64, u32)>,
    /// The longest wait first.
    waiting: Vec<Waiter>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) shares: Vec<Share>,
    pub(super) held_until: Option<u64>,
}

/// What one worker holds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Holder {
    pub(super) id: u64,
    pub(super) host: String,
    pub(super) process: u32,
    /// How many jobs it may run at once.
    pub(super) permits: u32,
    pub(super) until: u64,
    /// How many jobs it may start. They count in every window until it reports when they did.
    pub(super) starts: u32,
    pub(super) starts_until: u64,
}

/// A worker that has less than its share. Without this entry, a backlog in one queue would keep all
/// permits from the workers of the limit's other queues.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Waiter {
    id: u64,
    queue: QueueName,
    lacks: Amount,
    since: u64,
    until: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Amount {
    pub(super) permits: u32,
    pub(super) starts: u32,
}

fn window(limit: &Limit) -> u64 {
    limit.rate.map_or(0, |rate| millis(rate.window()))
}

pub(super) fn sum(counts: impl Iterator<Item = u32>) -> u32 {
    counts.fold(0, u32::saturating_add)
}

/// Returns the write of a record, which expires some time after its last entry.
pub(super) fn write(entry: &Entry<Usage>, limit: &Limit, now: u64) -> Write {
    let ends = entry.value.holders.iter().map(|holder| holder.until);
    let left = ends.chain(entry.value.held_until).fold(now, u64::max) - now;
    entry.write().expires_in(Duration::from_millis(
        left.saturating_add(window(limit) + KEPT),
    ))
}

impl Usage {
    /// Adds starts, and removes what no longer counts.
    pub(super) fn advance(&mut self, limit: &Limit, now: u64, started: &[(u64, u32)]) {
        self.started.extend(started);

        let window = window(limit);
        for holder in &mut self.holders {
            // A lost worker may have used its starts at the last moment. A worker that is only late
            // can still return them.
            let held_until = holder.until.min(holder.starts_until.saturating_add(window));
            if holder.starts > 0 && held_until <= now {
                let starts = std::mem::take(&mut holder.starts);
                self.started.push((holder.starts_until, starts));
            }
        }

        self.holders.retain(|holder| holder.until > now);
        self.waiting.retain(|waiter| waiter.until > now);
        self.shares.retain(|share| share.until > now);
        self.held_until.take_if(|until| *until <= now);

        let part = window.div_ceil(PARTS.into()).max(1);
        self.started
            .retain(|(at, _)| at.saturating_add(window) > now);
        self.started.sort_unstable();
        self.started.dedup_by(|later, kept| {
            let is_same = later.0 / part == kept.0 / part;
            if is_same {
                *kept = (later.0, kept.1.saturating_add(later.1));
            }
            is_same
        });
    }

    pub(super) fn holder(&self, id: u64) -> Option<&Holder> {
        self.holders.iter().find(|holder| holder.id == id)
    }

    pub(super) fn set_holder(&mut self, holder: Holder) {
        self.holders.retain(|other| other.id != holder.id);
        if holder.permits > 0 || holder.starts > 0 {
            self.holders.push(holder);
        }
    }

    /// Returns how much of the limit is taken, apart from what the worker `except` holds.
    pub(super) fn taken(&self, except: Option<u64>) -> Amount {
        let holders = || self.holders.iter().filter(|one| Some(one.id) != except);
        let started = self.started.iter().map(|(_, count)| *count);
        Amount {
            permits: sum(holders().map(|holder| holder.permits)),
            starts: sum(holders().map(|holder| holder.starts).chain(started)),
        }
    }

    /// Returns how much a worker of these queues may hold.
    pub(super) fn free_for(
        &self,
        id: u64,
        served: &[QueueName],
        limit: &Limit,
        now: u64,
    ) -> Amount {
        let is_crowded = self.holders.len() >= MAX_HOLDERS && self.holder(id).is_none();
        if self.held_until.is_some() || is_crowded {
            return Amount::default();
        }

        // Passing permits between workers of the same queue would only leave them unused for a
        // while.
        let ahead = || {
            let earlier = self.waiting.iter().take_while(|waiter| waiter.id != id);
            earlier.filter(|one| {
                now.saturating_sub(one.since) >= YIELD_AFTER && !served.contains(&one.queue)
            })
        };

        let most = Amount::of(limit);
        let taken = self.taken(Some(id));
        let free = |of: fn(Amount) -> u32| {
            let owed = sum(ahead().map(|waiter| of(waiter.lacks)));
            of(most).saturating_sub(of(taken)).saturating_sub(owed)
        };

        Amount {
            permits: free(|amount| amount.permits),
            starts: free(|amount| amount.starts),
        }
    }

    /// Notes what a worker lacks for a queue. Each queue has at most one entry, which stands for
    /// all its workers.
    pub(super) fn set_waiting(&mut self, id: u64, queue: &QueueName, lacks: Amount, now: u64) {
        let until = now + WAITS_FOR;
        let is_own = |waiter: &Waiter| waiter.id == id && waiter.queue == *queue;
        let has_room = self.waiting.len() < MAX_WAITING;
        if lacks == Amount::default() {
            return self.waiting.retain(|waiter| waiter.id != id);
        }

        match self
            .waiting
            .iter_mut()
            .find(|waiter| waiter.queue == *queue)
        {
            Some(own) if is_own(own) && (own.lacks != lacks || own.until < now + WAITS_FOR / 2) => {
                (own.lacks, own.until) = (lacks, until);
            }
            None if has_room => self.waiting.push(Waiter {
                id,
                queue: queue.clone(),
                lacks,
                since: now,
                until,
            }),
            _ => {}
        }
    }

    /// Returns when the oldest starts stop counting. Those that follow closely are included, to
    /// save a call for each.
    pub(super) fn next_start(&self, limit: &Limit, now: u64) -> u64 {
        let window = window(limit);

        // After the rate was lowered, there are more starts than it allows.
        let mut excess = self
            .taken(None)
            .starts
            .saturating_sub(Amount::of(limit).starts);
        let mut rest = self.started.iter().skip_while(|(_, count)| {
            excess
                .checked_sub(*count)
                .map(|left| excess = left)
                .is_some()
        });

        let first = rest.next().map_or(now, |(at, _)| *at);
        let close = rest.take_while(|(at, _)| at - first <= window / 50).last();
        close.map_or(first, |(at, _)| *at).saturating_add(window)
    }
}

impl Amount {
    /// Returns all of a limit.
    pub(super) fn of(limit: &Limit) -> Self {
        Self {
            permits: limit.concurrency.unwrap_or(u32::MAX),
            starts: limit.rate.map_or(u32::MAX, |rate| rate.count()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{driver::MAX_RECORD, store::encode};

    #[test]
    fn a_worker_that_is_late_can_return_its_starts_but_a_lost_one_has_used_them() {
        let limit = Limit::new(["a"]).rate("12/1h".parse().unwrap());
        let holder = |id| Holder {
            id,
            until: 30_000,
            starts: 1,
            starts_until: 4_000,
            ..Holder::default()
        };

        let mut usage = Usage::default();
        usage.holders.extend([holder(1), holder(2)]);
        let taken_at = |usage: &mut Usage, now| {
            usage.advance(&limit, now, &[]);
            usage.taken(None).starts
        };

        assert_eq!(taken_at(&mut usage, 9_000), 2);

        usage.set_holder(Holder {
            starts: 0,
            ..holder(1)
        });
        let taken = [9_000, 3_603_999, 3_604_000].map(|now| taken_at(&mut usage, now));
        assert_eq!(taken, [1, 1, 0]);
    }

    #[test]
    fn the_largest_record_fits_the_store() {
        let limit = Limit::new(["a"]).rate("4000000000/1h".parse().unwrap());
        let mut usage = Usage::default();
        let now = 2_000_000_000_000;
        let many = 1_000_000;

        let started: Vec<_> = (0..3_600).map(|ago| (now - ago * 1_000, many)).collect();
        usage.advance(&limit, now, &started);

        for id in (0..=u64::MAX).rev().take(400) {
            let queue = QueueName::new(format!("{id:064}")).unwrap();
            usage.set_waiting(id, &queue, Amount::of(&limit), now);

            if usage.shares.len() < MAX_WAITING {
                let starts = u32::MAX;
                let until = now;
                usage.shares.push(Share {
                    id,
                    queue,
                    starts,
                    until,
                });
            }

            if usage.free_for(id, &[], &limit, now).permits > 0 {
                usage.set_holder(Holder {
                    id,
                    host: "h".repeat(64),
                    process: u32::MAX,
                    permits: many,
                    until: now,
                    starts: many,
                    starts_until: now,
                });
            }
        }

        assert_eq!(usage.taken(None).starts, (3_600 + 250) * many);
        assert!(encode(&usage).value.len() <= MAX_RECORD);
    }
}
