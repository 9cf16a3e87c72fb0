use std::time::Duration;

use tokio::time::Instant;

use crate::driver::Claim;

/// The range of the minimum pause after an empty claim.
const SLOWEST: Duration = Duration::from_secs(1);
const FASTEST: Duration = Duration::from_millis(25);
/// The longest time without a claim.
const LONGEST: Duration = Duration::from_secs(20);

/// What a worker knows about the jobs of a limited queue. Even an empty claim needs a permit, and so two writes. Therefore an
/// empty queue is asked less and less often, and so is one whose notifications bring no job.
#[derive(Debug)]
pub(super) struct Backlog {
    /// When a claim left the queue empty, and when to poll it.
    empty: Option<(Instant, Instant)>,
    is_woken: bool,
    /// Whether the claim in progress follows a notification.
    was_woken: bool,
    poll_pause: Duration,
    wake_pause: Duration,
    /// How many jobs the last reservation would have taken.
    pub(super) wanted: u32,
}

impl Backlog {
    pub(super) fn new() -> Self {
        Self {
            empty: None,
            is_woken: false,
            was_woken: false,
            poll_pause: Duration::ZERO,
            wake_pause: Duration::ZERO,
            wanted: u32::MAX,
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

    pub(super) fn forget(&mut self) {
        self.empty = None;
    }

    pub(super) fn wake(&mut self) {
        self.is_woken = true;
    }

    pub(super) fn before_claim(&mut self) {
        self.was_woken = std::mem::take(&mut self.is_woken);
        self.empty = None;
    }

    pub(super) fn after_claim(&mut self, claim: &Claim, now: Instant) {
        let longer = |pause: Duration| (pause * 2).clamp(FASTEST, SLOWEST);
        if !claim.jobs.is_empty() {
            (self.poll_pause, self.wake_pause) = (Duration::ZERO, Duration::ZERO);
        } else if self.was_woken {
            self.wake_pause = longer(self.wake_pause);
        } else {
            self.wake_pause /= 2;
        }
        if !claim.has_more && !claim.jobs.is_empty() {
            // Only after an empty claim does a driver have to notify the worker, and know when the next job is due.
            self.empty = Some((now, now));
        } else if !claim.has_more {
            self.poll_pause = longer(self.poll_pause);
            let next = claim.next.unwrap_or(Duration::ZERO);
            self.empty = Some((now, now + next.clamp(self.poll_pause, LONGEST)));
        }
    }
}
