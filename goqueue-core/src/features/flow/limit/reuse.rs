//! Lets a worker use its *starts* (units of a rate) again without a write, where many workers share
//! a rate and their jobs are long.
//!
//! Each such job would otherwise cost two writes of the same record, and most of them would fail.
//! So the worker does not report a start that it has used. The store goes on counting it as held,
//! and one window later the worker may use it again.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    allowance::{Allowance, LINGER, SHORT_WINDOW},
    usage::{Usage, sum},
};

/// Starts are reused only if at least this many workers hold the limit. Fewer rarely write at the
/// same time.
const CROWD: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Reuse {
    /// Set by `decide_reuse` in each exchange.
    pub(super) is_on: bool,
    /// The number of starts that became free last.
    pub(super) freed: u32,
    /// When a job last ended within half a window of its reservation. For such jobs, a stock of
    /// starts saves the writes.
    brief_at: Option<Instant>,
    /// When the limit last had no free start.
    full_at: Option<Instant>,
}

impl Allowance {
    fn window(&self) -> Duration {
        self.limit.rate.map_or(Duration::MAX, |rate| rate.window())
    }

    /// Returns the number of used starts that the store counts as held.
    pub(super) fn unreported(&self) -> u32 {
        sum(self.started.iter().map(|group| group.count))
    }

    pub(super) fn note_duration(&mut self, reserved_at: Instant, now: Instant) {
        if now - reserved_at < self.window() / 2 {
            self.reuse.brief_at = Some(now);
        }
    }

    /// Decides whether to keep the used starts, given how many are `stored` for this worker and
    /// `free` for it.
    pub(super) fn decide_reuse(&mut self, usage: &Usage, stored: u32, free: u32, now: Instant) {
        let window = self.window();
        self.reuse.is_on = window <= SHORT_WINDOW
            // Queues with workers of their own have to get their shares.
            && self.limit.queues.len() == 1
            && usage.holders.len() >= CROWD
            && self.reuse.brief_at.is_none_or(|at| now - at > window)
            && (self.has_jobs() || self.request.is_some())
            && self.unreported() <= stored.min(free);
    }

    /// Returns how many of the `free` starts the worker may hold. Of a rate that is used up, it
    /// takes enough for half of its slots. With more, it would fill them all at once, and have no
    /// use for the starts in the next window.
    pub(super) fn fair_part(&mut self, stored: u32, free: u32, now: Instant) -> u32 {
        if free <= stored {
            self.reuse.full_at = Some(now);
        }

        let was_full = |at: Instant| (now - at) / 2 < self.window();
        if !self.reuse.is_on || !self.reuse.full_at.is_some_and(was_full) {
            return free;
        }

        let share = self
            .request
            .as_ref()
            .map_or(0, |request| request.slots().div_ceil(2));
        free.min(share.max(stored))
    }

    /// Frees the used starts whose window has passed. Returns when to call this again, and whether
    /// there were any.
    /// The time is `None` while starts are not reused.
    pub(super) fn reuse_starts(&mut self, now: Instant) -> (Option<Instant>, bool) {
        let window = self.window();
        if !self.reuse.is_on || window > SHORT_WINDOW {
            return (None, false);
        }

        let passed = self
            .started
            .extract_if(.., |group| group.last + window <= now);
        let freed = sum(passed.map(|group| group.count));
        if freed > 0 {
            self.starts.add(freed);
            self.reuse.freed = freed;
            self.kept_until = self.kept_until.max(now + LINGER.max(window / 5));
        }

        let first = self.started.first().map_or(now, |group| group.last);
        (Some(first + window), freed > 0)
    }
}
