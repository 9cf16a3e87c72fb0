//! Decides how often a worker polls a limited queue. A *probe* is a claim of one job whose permit
//! is taken afterwards (`reserve.rs`).

use std::time::Duration;

use tokio::time::Instant;

use crate::{driver::Claim, queue::Queue, retry::jitter};

/// The range of the minimum pause after an empty claim.
const SLOWEST: Duration = Duration::from_secs(1);
const FASTEST: Duration = Duration::from_millis(25);
/// The longest such pause on a backend that has long polls, since it bills each request.
const SLOWEST_BILLED: Duration = Duration::from_secs(5);
/// The longest time without a claim, unless `worker.idle_poll` is longer.
const LONGEST: Duration = Duration::from_secs(20);
/// How many probes in a row have to find a job until the queue counts as having a backlog. One
/// probe is not enough, since some drivers report more jobs whenever a claim is full.
const PROBES: u8 = 2;

/// What a worker knows about the jobs of a limited queue. An empty queue is asked less and less
/// often, and so is one whose notifications bring no job.
#[derive(Debug)]
pub(super) struct Backlog {
    /// When a claim left the queue empty, and when to poll it.
    empty: Option<(Instant, Instant)>,
    /// Set by a notification, and taken by the next claim.
    is_woken: bool,
    /// Whether the claim in progress follows a notification.
    was_woken: bool,
    /// The least pause after an empty claim. It doubles until a claim finds a job.
    poll_pause: Duration,
    /// The pause after an empty claim if a notification comes. It doubles while notifications bring
    /// no job.
    wake_pause: Duration,
    /// How many jobs the last reservation would have taken.
    pub(super) wanted: u32,
    /// The number of probes that are left.
    probes: u8,
    can_put_back: bool,
    slowest_poll: Duration,
    longest: Duration,
}

impl Backlog {
    pub(super) fn new(queue: &Queue) -> Self {
        Self {
            empty: None,
            is_woken: false,
            was_woken: false,
            poll_pause: Duration::ZERO,
            wake_pause: Duration::ZERO,
            wanted: u32::MAX,
            probes: PROBES,
            can_put_back: queue.capabilities().release_without_attempt,
            longest: LONGEST.max(queue.config().worker.idle_poll.unwrap_or_default()),
            slowest_poll: queue
                .driver()
                .long_poll()
                .map_or(SLOWEST, |_| SLOWEST_BILLED),
        }
    }

    /// Returns when to claim from the queue.
    pub(super) fn due_at(&self, now: Instant) -> Instant {
        match self.empty {
            None => now,
            Some((since, poll_at)) if self.is_woken => poll_at.min(since + self.wake_pause),
            Some((_, poll_at)) => poll_at,
        }
    }

    pub(super) fn was_empty(&self) -> bool {
        self.empty.is_some()
    }

    pub(super) fn expects_jobs(&self) -> bool {
        self.empty.is_none() || (self.is_woken && self.wake_pause.is_zero())
    }

    /// Returns whether the queue is not known to have a backlog.
    pub(super) fn is_quiet(&self) -> bool {
        self.probes > 0
    }

    /// Assumes a backlog: the next claim is due at once, and is not a probe.
    pub(super) fn forget(&mut self) {
        (self.empty, self.probes) = (None, 0);
    }

    pub(super) fn wake(&mut self) {
        self.is_woken = true;
    }

    pub(super) fn before_claim(&mut self) {
        self.was_woken = std::mem::take(&mut self.is_woken);
        self.empty = None;
    }

    /// `spread` grows with the conflicts of the worker's writes to the limits.
    pub(super) fn after_claim(&mut self, claim: &Claim, is_probe: bool, spread: Duration) {
        let longer = |pause: Duration, most| (pause * 2).clamp(FASTEST, most);
        let now = Instant::now();

        self.probes = match claim.has_more {
            false => PROBES,
            true if is_probe => self.probes.saturating_sub(1),
            true => 0,
        };

        if !claim.jobs.is_empty() {
            (self.poll_pause, self.wake_pause) = (Duration::ZERO, Duration::ZERO);
        } else if self.was_woken {
            self.wake_pause = longer(self.wake_pause, SLOWEST);
        } else {
            self.wake_pause /= 2;
        }

        if !claim.has_more && !claim.jobs.is_empty() {
            // Only after an empty claim does a driver have to notify the worker, and know when the
            // next job is due.
            self.empty = Some((now, now));
        } else if !claim.has_more {
            self.poll_pause = longer(self.poll_pause, self.slowest_poll);
            let next = claim.next.unwrap_or(Duration::ZERO);
            let mut pause = next.clamp(self.poll_pause, self.longest);

            // If jobs cannot be put back, each poll takes a permit and returns it, so the writes of
            // many idle workers conflict.
            if !self.can_put_back {
                pause += spread + jitter(spread * 2, now);
            }

            self.empty = Some((now, now + pause));
        }
    }
}
