//! What one worker holds of a limit, and how much it asks for next. This module does not call the
//! store. `mod.rs` defines the terms.
//!
//! The worker never uses more than the store may say: a decrease applies before it is written, an
//! increase afterwards.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    Limit,
    reuse::Reuse,
    share::Demand,
    usage::{Amount, PARTS},
};
use crate::{error::Error, job::QueueName};

/// How long a worker keeps what it does not use.
pub(super) const LINGER: Duration = Duration::from_millis(100);
/// How long a worker remembers how many permits it has used at once.
const PEAK: Duration = Duration::from_secs(1);

/// The longest window in which a worker may take all starts in advance. If it is lost, they count
/// as used for that long.
pub(super) const SHORT_WINDOW: Duration = Duration::from_secs(10);

/// Permits, which return when their job ends, or starts, which are used up.
#[derive(Debug)]
pub(super) struct Counter {
    /// The number that the store has for this worker.
    granted: u32,
    /// How many may be taken. Less than `granted` while running jobs have some that are to be
    /// returned.
    allowed: u32,
    /// The number in use for jobs that are reserved, or being reserved.
    taken: u32,
    /// Those of `taken` whose job has entered the middleware.
    active: u32,
    /// Until this time, the limit is known to be full.
    full_until: Instant,
    /// Whether the last exchange gave the worker all that was free. Set by `raise`.
    was_full: bool,
}

/// The next values of a counter.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) granted: u32,
    more_granted: u32,
    pub(super) more_allowed: u32,
    /// Whether the worker then has all that it can get.
    is_full: bool,
}

impl Counter {
    fn new() -> Self {
        Self {
            granted: 0,
            allowed: 0,
            taken: 0,
            active: 0,
            full_until: Instant::now(),
            was_full: false,
        }
    }

    fn room(&self) -> u32 {
        self.allowed.min(self.granted).saturating_sub(self.taken)
    }

    /// Applies a decrease, and returns the increase. Reserved jobs keep their permits and starts,
    /// unless these have expired in the store.
    fn lower(&mut self, allowed: u32, stored: u32, free: u32) -> Step {
        let granted = allowed.max(self.taken.min(stored)).max(self.active);
        debug_assert!(granted <= free.max(stored).max(self.active), "limit rule 3");

        self.granted = self.granted.min(granted).min(stored);
        self.allowed = self.allowed.min(allowed);

        Step {
            granted,
            more_granted: granted - self.granted,
            more_allowed: allowed - self.allowed,
            is_full: allowed >= free,
        }
    }

    /// Returns whether reserved jobs have all that the worker may hold, although the limit has
    /// more.
    fn is_capped(&self) -> bool {
        !self.was_full && self.taken > 0 && self.room() == 0
    }

    pub(super) fn add(&mut self, count: u32) {
        self.granted += count;
        self.allowed += count;
    }

    /// Applies an increase. `retry_at` is when to ask again if the limit is full.
    pub(super) fn raise(&mut self, step: Step, retry_at: Instant) {
        self.granted += step.more_granted;
        self.allowed += step.more_allowed;
        self.was_full = step.is_full;
        self.full_until = if step.is_full {
            retry_at
        } else {
            Instant::now()
        };
    }
}

/// Starts that were used close together. All count as used at `last`.
#[derive(Debug)]
pub(super) struct UsedStarts {
    first: Instant,
    pub(super) last: Instant,
    pub(super) count: u32,
}

/// A request of the fetcher for room.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) queues: BTreeSet<QueueName>,
    jobs: u32,
    /// The permits that were taken at the time.
    taken: u32,
    pub(super) at: Instant,
}

impl Request {
    /// Returns how many jobs the worker could run at once.
    pub(super) fn slots(&self) -> u32 {
        self.taken.saturating_add(self.jobs)
    }
}

/// What the worker will hold after an exchange.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) permits: Step,
    pub(super) starts: Step,
    /// What the worker has asked for in vain, up to the share of one queue.
    pub(super) lacks: Amount,
}

/// One worker's part of a limit. Reservations, permits and the pool's task share it through
/// `Pool::lock`.
#[derive(Debug)]
pub(super) struct Allowance {
    pub(super) limit: Arc<Limit>,
    pub(super) permits: Counter,
    pub(super) starts: Counter,
    /// The used starts that are not stored yet, oldest first. `count_start` adds them, and an
    /// exchange or `reuse_starts` takes them.
    pub(super) started: Vec<UsedStarts>,
    pub(super) reuse: Reuse,
    /// Set by `ask`, and cleared by the exchange that answers it.
    pub(super) request: Option<Request>,
    pub(super) demand: Demand,
    /// The number of reservations that are about to use the room.
    pub(super) pins: u32,
    /// Unused room is kept until then.
    pub(super) kept_until: Instant,
    /// The most permits taken or planned at once since `peak_at`. `plan` keeps that many.
    peak: u32,
    /// The same for the period before `peak_at`.
    previous_peak: u32,
    peak_at: Instant,
    /// Jobs may run until then.
    pub(super) valid_until: Instant,
    /// Jobs may start until then.
    pub(super) open_until: Instant,
    /// When the starts of jobs in the middleware were last found to have expired in the store.
    lapsed_at: Instant,
    /// The number of handlers that are storing a hold.
    pub(super) holds: u32,
    /// Whether the store had a hold at the last exchange.
    pub(super) has_hold: bool,
    /// Raised when the worker learns that its room may be outdated.
    pub(super) revision: u64,
    /// The revision with which the last successful exchange began.
    pub(super) confirmed: u64,
    /// Whether an exchange with the store is in progress.
    pub(super) is_busy: bool,
    /// Why the last exchange with the store failed.
    pub(super) error: Option<Arc<Error>>,
    /// How long the last successful exchange took.
    pub(super) latency: Duration,
    /// The range of the random pauses that the worker makes because of recent write conflicts.
    pub(super) spread: Duration,
}

impl Allowance {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            limit: Arc::default(),
            permits: Counter::new(),
            starts: Counter::new(),
            started: Vec::new(),
            reuse: Reuse::default(),
            request: None,
            demand: Demand::default(),
            pins: 0,
            kept_until: now,
            peak: 0,
            previous_peak: 0,
            peak_at: now,
            valid_until: now,
            open_until: now,
            lapsed_at: now,
            holds: 0,
            has_hold: false,
            revision: 0,
            confirmed: 0,
            is_busy: false,
            error: None,
            latency: Duration::ZERO,
            spread: Duration::ZERO,
        }
    }

    /// Returns the counters that restrict jobs. The starts only do so if the limit has a rate.
    fn counters(&self) -> impl Iterator<Item = &Counter> {
        std::iter::once(&self.permits).chain(self.limit.rate.map(|_| &self.starts))
    }

    fn is_closed(&self) -> bool {
        self.error.is_some() || self.holds > 0
    }

    pub(super) fn may_be_held(&self) -> bool {
        self.has_hold || self.holds > 0 || self.confirmed != self.revision
    }

    pub(super) fn was_full(&self) -> bool {
        self.counters().any(|counter| counter.was_full)
    }

    pub(super) fn has_jobs(&self) -> bool {
        self.permits.taken > 0
    }

    /// Returns whether the worker counts on no more permits than `stored`.
    pub(super) fn is_within(&self, stored: u32) -> bool {
        self.permits.granted <= stored
    }

    pub(super) fn has_free_permit(&self) -> bool {
        self.permits.room() > 0
    }

    /// Returns how many jobs may be reserved now.
    pub(super) fn room(&self, now: Instant) -> u32 {
        if self.is_closed() || self.confirmed != self.revision || now >= self.open_until {
            return 0;
        }
        self.counters().map(Counter::room).min().unwrap_or(0)
    }

    /// Returns when there is room, or asking for it may help. `None` while that depends on the
    /// store.
    pub(super) fn ready_at(&self, now: Instant) -> Option<Instant> {
        if self.room(now) > 0 {
            return Some(now);
        }

        let empty = self.counters().filter(|counter| counter.room() == 0);
        let at = empty.fold(now, |at, counter| at.max(counter.full_until));
        (self.request.is_none() && !self.is_closed()).then_some(at)
    }

    /// Asks for room for this many jobs, unless it is there or cannot be had. Returns whether it
    /// did.
    pub(super) fn ask(&mut self, queue: &QueueName, jobs: u32, now: Instant) -> bool {
        let full = self.counters().filter(|counter| counter.full_until > now);
        let possible = full.map(Counter::room).fold(jobs, u32::min);
        if self.room(now) >= possible || self.is_closed() {
            return false;
        }

        let request = self.request.get_or_insert(Request {
            queues: BTreeSet::new(),
            jobs,
            taken: self.permits.taken,
            at: now,
        });
        request.queues.insert(queue.clone());
        request.jobs = request.jobs.max(jobs);

        true
    }

    /// Takes room for up to this many jobs, and returns for how many.
    pub(super) fn take(&mut self, jobs: u32, now: Instant) -> u32 {
        let jobs = jobs.min(self.room(now));
        self.permits.taken += jobs;
        self.starts.taken += jobs;
        debug_assert!(
            jobs == 0 || self.counters().all(|one| one.taken <= one.granted),
            "limit rule 1"
        );

        self.peak = self.peak.max(self.permits.taken);
        jobs
    }

    /// Returns room that no handler has used.
    pub(super) fn put_back(&mut self, jobs: u32) {
        self.permits.taken -= jobs;
        self.starts.taken -= jobs;
    }

    /// Counts a job that is about to enter the middleware. Returns whether it may.
    /// It counts the job either way, so the caller has to call `refrain` after a refusal.
    pub(super) fn begin(&mut self, now: Instant) -> bool {
        self.permits.active += 1;
        self.starts.active += 1;
        debug_assert!(self.permits.active <= self.permits.taken, "limit rule 2");
        now < self.open_until && self.counters().all(|one| one.active <= one.granted)
    }

    /// Undoes [`begin`](Self::begin) for a job that may not enter the middleware.
    pub(super) fn refrain(&mut self) {
        self.permits.active -= 1;
        self.starts.active -= 1;
    }

    /// Delays the next request until a reserved job starts, or until `retry_at`. An earlier request
    /// would get no further start.
    pub(super) fn wait_if_capped(&mut self, retry_at: Instant) {
        if self.starts.is_capped() && self.starts.taken >= self.most_starts() {
            self.starts.full_until = retry_at;
        }
    }

    /// Ends the delay from `wait_if_capped`, since a start is about to be used or returned. Returns
    /// whether there was one.
    pub(super) fn lift_cap(&mut self, now: Instant) -> bool {
        let was_waiting = self.starts.is_capped() && self.starts.full_until > now;
        if was_waiting {
            self.starts.full_until = now;
        }
        was_waiting
    }

    /// Returns whether the start of a job in the middleware is still valid.
    pub(super) fn has_start(&self, reserved_at: Instant, now: Instant) -> bool {
        self.limit.rate.is_none() || (now < self.open_until && self.lapsed_at <= reserved_at)
    }

    /// Frees the start of a job that has left the middleware without reaching its handler.
    pub(super) fn return_start(&mut self) {
        self.starts.taken -= 1;
        self.starts.active -= 1;
    }

    /// Uses up the start of a handler that has been called.
    pub(super) fn count_start(&mut self, now: Instant) {
        let Counter {
            granted,
            allowed,
            taken,
            active,
            ..
        } = &mut self.starts;
        for count in [granted, allowed, taken, active] {
            *count = count.saturating_sub(1);
        }

        let Some(rate) = self.limit.rate else { return };
        if self.limit.queues.len() > 1 {
            self.demand.count_start(rate, now);
        }

        match self.started.last_mut() {
            Some(group) if now - group.first < rate.window() / PARTS => {
                group.last = now.max(group.last);
                group.count += 1;
            }
            _ => self.started.push(UsedStarts {
                first: now,
                last: now,
                count: 1,
            }),
        }
    }

    /// Frees the permit of a handler that has ended.
    pub(super) fn end(&mut self, now: Instant) {
        self.permits.taken -= 1;
        self.permits.active -= 1;
        self.kept_until = self.kept_until.max(now + LINGER);
    }

    fn is_idle(&self, now: Instant) -> bool {
        self.pins == 0 && now >= self.kept_until
    }

    pub(super) fn holds_any(&self) -> bool {
        self.permits.granted > 0
            || self.permits.taken > 0
            || self.starts.granted > 0
            || !self.started.is_empty()
    }

    /// Returns whether to keep starts in stock. Below the rate, a worker also keeps them between
    /// the ends of its jobs.
    fn keeps_stock(&self, now: Instant) -> bool {
        !self.is_idle(now)
            || (self.permits.taken > 0 && !self.starts.was_full && now < self.kept_until + PEAK)
    }

    /// Returns whether the store should get something back now.
    pub(super) fn has_surplus(&self, now: Instant) -> bool {
        let has = |one: &Counter, keeps: bool| {
            one.granted > one.taken && (!keeps || one.granted > one.allowed)
        };
        let keeps_stock = self.keeps_stock(now);
        // No worker waits for the permits of a limit that only has a rate.
        let may_wait = self.limit.concurrency.is_none() && self.permits.taken > 0;

        (!may_wait && has(&self.permits, !self.is_idle(now)))
            || has(&self.starts, keeps_stock)
            || !(keeps_stock || self.started.is_empty() || (self.reuse.is_on && self.has_jobs()))
    }

    /// Returns the most starts to hold for jobs that are not reserved yet: in a long window, those
    /// of one second or a few exchanges.
    fn most_in_advance(&self) -> u32 {
        let Some(rate) = self.limit.rate.filter(|rate| rate.window() > SHORT_WINDOW) else {
            return u32::MAX;
        };

        let part = PEAK.max(self.latency * 4).div_duration_f64(rate.window());
        ((f64::from(rate.count()) * part) as u32).max(1)
    }

    /// Returns the most starts to hold. Jobs in the middleware have theirs in addition, so that a
    /// slow layer delays no other job.
    fn most_starts(&self) -> u32 {
        self.most_in_advance().saturating_add(self.starts.active)
    }

    /// Returns whether the worker asks for jobs, and gets no start if it may hold this many.
    pub(super) fn is_denied(&self, starts: u32) -> bool {
        self.request.is_some() && starts <= self.starts.taken
    }

    /// Decides how much to hold, given what is `stored` for this worker, what is `free` for it, how
    /// many more starts it has a `claim` to, and how many it has `used` since the last time.
    ///
    /// Decreases apply at once. The caller applies the increases with `Counter::raise` after the
    /// store has accepted them.
    pub(super) fn plan(
        &mut self,
        stored: Amount,
        free: Amount,
        claim: u32,
        used: u32,
        now: Instant,
    ) -> Plan {
        self.age_peaks(now);

        let running = self.permits.taken;
        let request = self.request.as_ref();
        let asked = request.map_or(0, |request| request.taken.min(running) + request.jobs);
        let kept = self.peak.max(self.previous_peak).min(self.permits.granted);
        let mut permits = asked.max(kept).max(running).min(free.permits);

        // Each unused permit needs a start, in addition to those that reserved jobs have taken.
        let needed_starts = self.starts.taken + permits.saturating_sub(running);
        let share = self.share_of_one_queue();
        let lacks = Amount {
            permits: asked
                .min(share.permits)
                .saturating_sub(permits.max(running)),
            starts: needed_starts
                .min(share.starts)
                .min(claim)
                .saturating_sub(free.starts),
        };

        let mut starts = 0;
        if self.limit.rate.is_some() {
            if stored.starts < self.starts.active {
                // Makes `has_start` refuse the jobs that were reserved before now.
                self.lapsed_at = now;
            }

            starts = self.starts_to_hold(needed_starts, free.starts, used, now);
            permits = self.permits_under_rate(permits, starts, free.permits);
        }

        self.peak = self.peak.max(permits.min(asked));
        Plan {
            permits: self.permits.lower(permits, stored.permits, free.permits),
            starts: self.starts.lower(starts, stored.starts, free.starts),
            lacks,
        }
    }

    /// Begins a new period once `PEAK` has passed. An idle worker forgets its peaks at once.
    fn age_peaks(&mut self, now: Instant) {
        let is_idle = self.is_idle(now);
        if is_idle || now >= self.peak_at + PEAK {
            self.previous_peak = if is_idle { 0 } else { self.peak };
            self.peak = self.permits.taken;
            self.peak_at = now;
        }
    }

    /// Returns an equal part of the limit for each of its queues, at least 1.
    fn share_of_one_queue(&self) -> Amount {
        let queues = self.limit.queues.len().max(1) as u32;
        let all = Amount::of(&self.limit);
        Amount {
            permits: (all.permits / queues).max(1),
            starts: (all.starts / queues).max(1),
        }
    }

    /// Returns how many of the `free` starts to hold: those that are `needed`, or more for a stock.
    fn starts_to_hold(&self, needed: u32, free: u32, used: u32, now: Instant) -> u32 {
        let taken = self.starts.taken;
        let wanted = needed.max(taken + self.stock(free, used, now));

        // The starts that a claim in progress has taken count too, or each exchange during a claim
        // would add more.
        let most = taken.max(self.most_starts());
        wanted.min(most).min(free)
    }

    /// Returns how many starts to keep for jobs that are not reserved yet.
    fn stock(&self, free: u32, used: u32, now: Instant) -> u32 {
        let unused = self.starts.room();
        let quarter_of_free = free / 4;

        if !self.keeps_stock(now) {
            0
        } else if self.reuse.is_on {
            unused.min(quarter_of_free.max(self.reuse.freed))
        } else {
            // The stock doubles while it is used up, so that a distant limit costs few calls.
            used.saturating_mul(2).max(unused / 2).min(quarter_of_free)
        }
    }

    /// Returns how many permits to hold with this many `starts`. A permit without a start lets no
    /// further job run.
    fn permits_under_rate(&self, wanted: u32, starts: u32, free: u32) -> u32 {
        let running = self.permits.taken;
        let coming = starts.saturating_sub(self.starts.taken) + self.unreported();
        let permits = wanted.min(running.saturating_add(coming));

        if self.reuse.is_on && self.limit.concurrency.is_none() && running > 0 {
            // Keep the permits: no worker waits for them, and each change is a write.
            return permits.max(self.permits.granted).min(free);
        }
        permits
    }
}
