//! Divides a rate among queues that have different workers.
//!
//! Starts often become free in a burst, and the worker with the most slots would take nearly all.
//! So a worker with a backlog notes how many starts of the window it has yet to get, and the other
//! workers leave these starts to it. A worker claims no more than it can use.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    Rate,
    allowance::Allowance,
    usage::{Amount, MAX_WAITING, PARTS, Usage, WAITS_FOR, sum},
};
use crate::job::QueueName;

/// The time between two exchanges of a busy worker, with a margin.
const AHEAD: Duration = Duration::from_millis(1_500);
/// From this window on, a queue gets a share before its worker has seen a job. Shorter ones would
/// lose too much of the rate to empty queues.
const LONG_WINDOW: Duration = Duration::from_secs(5);

/// The starts that other workers leave to one worker for one queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Share {
    pub(super) id: u64,
    pub(super) queue: QueueName,
    pub(super) starts: u32,
    pub(super) until: u64,
}

/// What a worker has used of a rate, and could use.
#[derive(Debug, Default)]
pub(super) struct Demand {
    backlogs: BTreeSet<QueueName>,
    /// Its starts in the window, in groups. The oldest first.
    recent: VecDeque<(Instant, u32)>,
    /// Its pace: this many starts in this much time with a backlog, not counting the waits for the
    /// rate.
    starts: f64,
    time: Duration,
    measured_at: Option<Instant>,
    /// Whether the worker has been waiting for the rate since `measured_at`.
    pub(super) is_denied: bool,
}

impl Demand {
    pub(super) fn set_backlog(&mut self, queue: &QueueName, has_jobs: bool) {
        if has_jobs {
            self.backlogs.insert(queue.clone());
        } else {
            self.backlogs.remove(queue);
        }
    }

    pub(super) fn count_start(&mut self, rate: Rate, now: Instant) {
        self.starts += 1.0;
        match self.recent.back_mut() {
            Some((at, count)) if now - *at < rate.window() / PARTS => *count += 1,
            _ => self.recent.push_back((now, 1)),
        }
    }

    /// Returns how many jobs the worker would start in a window if the rate allowed it.
    fn measure(&mut self, window: Duration, now: Instant) -> u32 {
        self.recent.retain(|(at, _)| now - *at < window);

        let passed = self
            .measured_at
            .replace(now)
            .map_or(Duration::ZERO, |at| now - at);
        if self.backlogs.is_empty() {
            (self.starts, self.time) = (0.0, Duration::ZERO);
        } else if !self.is_denied {
            self.time += passed.min(AHEAD * 2);
        }

        if self.time > window.max(AHEAD) * 2 {
            (self.starts, self.time) = (self.starts / 2.0, self.time / 2);
        }

        if self.starts == 0.0 {
            return u32::MAX;
        }
        (self.starts * window.div_duration_f64(self.time)).ceil() as u32
    }

    fn used_within(&self, time: Duration, now: Instant) -> u32 {
        let recent = self.recent.iter().filter(|(at, _)| now - *at < time);
        sum(recent.map(|(_, count)| *count))
    }
}

/// A worker's part of a rate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    /// The most starts that it may hold.
    pub(super) free: u32,
    /// What is left of its share.
    pub(super) claim: u32,
}

/// Updates the shares of the worker `id` in `usage`, and returns its part.
pub(super) fn divide(
    own: &mut Allowance,
    usage: &mut Usage,
    id: u64,
    served: &[QueueName],
    time: u64,
) -> Part {
    let mut part = Part {
        free: u32::MAX,
        claim: u32::MAX,
    };
    let Some(rate) = own.limit.rate.filter(|_| own.limit.queues.len() > 1) else {
        return part;
    };

    let window = rate.window();
    let now = Instant::now();
    let free = Amount::of(&own.limit)
        .starts
        .saturating_sub(usage.taken(Some(id)).starts);

    if window >= LONG_WINDOW && own.is_denied(free) {
        let asked = own.request.iter().flat_map(|request| &request.queues);
        own.demand.backlogs.extend(asked.cloned());
    }

    let demand = &mut own.demand;
    let shares = &mut usage.shares;
    let possible = demand.measure(window, now);
    enter(
        shares,
        id,
        &demand.backlogs,
        (MAX_WAITING / own.limit.queues.len()).max(1),
    );

    let queues = BTreeSet::from_iter(shares.iter().map(|share| &share.queue));
    let of_own = |own: &Share| {
        let workers = shares
            .iter()
            .filter(|share| share.queue == own.queue)
            .count();
        rate.count().div_ceil((queues.len() * workers) as u32)
    };

    let entries = || shares.iter().filter(|share| share.id == id);
    let target = sum(entries().map(of_own)).min(possible);
    let count = entries().count() as u32;

    // A worker without a known backlog takes what it needs to find out.
    if queues.iter().any(|queue| demand.backlogs.contains(*queue))
        && queues.iter().any(|queue| !served.contains(queue))
    {
        let held = |id| {
            usage
                .holders
                .iter()
                .find(|holder| holder.id == id)
                .map_or(0, |holder| holder.starts)
        };
        let others = shares.iter().filter(|share| share.id != id);
        let owed = sum(others.map(|share| share.starts.saturating_sub(held(share.id))));

        part.claim = target.saturating_sub(demand.used_within(window, now));
        part.free = free.saturating_sub(owed).max(part.claim.min(free));
    }

    // Includes the worker's starts that stop counting before the next exchange.
    let lacks = target.saturating_sub(demand.used_within(window.saturating_sub(AHEAD), now));
    for share in shares.iter_mut().filter(|share| share.id == id) {
        let starts = lacks.div_ceil(count);
        if share.starts != starts || share.until < time + WAITS_FOR / 2 {
            (share.starts, share.until) = (starts, time + WAITS_FOR);
        }
    }

    part
}

/// Gives a worker an entry for each of these queues, unless the queue has `most` entries already.
/// Removes the worker's entries for other queues.
fn enter(shares: &mut Vec<Share>, id: u64, queues: &BTreeSet<QueueName>, most: usize) {
    shares.retain(|share| share.id != id || queues.contains(&share.queue));

    for queue in queues {
        let of_queue = || shares.iter().filter(|share| share.queue == *queue);
        if shares.len() < MAX_WAITING
            && of_queue().count() < most
            && of_queue().all(|share| share.id != id)
        {
            shares.push(Share {
                id,
                queue: queue.clone(),
                starts: 0,
                until: 0,
            });
        }
    }
}
