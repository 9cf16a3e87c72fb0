//! The slots of a key: which jobs run, which wait in the worker, and how long the others are
//! snoozed.
//!
//! A snoozed job *returns* when its snooze ends. The *pace* is the average time between two freed
//! slots.

use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

use crate::backlog::Backlog;

/// The longest snooze at the start of a backlog.
const FIRST_SNOOZE: Duration = Duration::from_secs(1);
/// How many jobs return per freed slot. With one, a slot would stay unused whenever its job returns
/// a little early.
const RETURNS: u32 = 4;
/// The assumed pace before the first run has ended.
const FIRST_PACE: Duration = Duration::from_millis(10);

/// The slots of a key.
#[derive(Debug)]
pub(super) struct Line {
    free: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Jobs that wait in the worker.
    waiting: u32,
    /// The average time between two freed slots while all are taken.
    pace: Duration,
    /// When a slot was last taken or freed while all were taken.
    since: Instant,
    /// When the last snoozed job returns.
    last_return: Instant,
    /// The number of runs that `pace` comes from.
    samples: u32,
    backlog: Backlog,
}

/// How long jobs without a free slot wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    /// The longest wait in the worker.
    pub(super) here: Duration,
    /// The longest snooze. With `None`, the limit grows with the age of the backlog.
    pub(super) away: Option<Duration>,
}

/// The slot of a running job, freed on drop.
#[derive(Debug)]
pub(super) struct Place {
    line: Arc<Line>,
    _permit: OwnedSemaphorePermit,
}

/// A job that waits in the worker.
struct Waiting<'a>(&'a Line);

impl Line {
    pub(super) fn new(most: usize) -> Self {
        let now = Instant::now();
        Self {
            free: Arc::new(Semaphore::new(most.min(Semaphore::MAX_PERMITS))),
            state: Mutex::new(State {
                waiting: 0,
                pace: FIRST_PACE,
                since: now,
                last_return: now,
                samples: 0,
                backlog: Backlog::default(),
            }),
        }
    }

    /// Takes a slot, or returns how long to snooze the job. A job that will soon get a slot waits
    /// for it, so that no slot stays unused between two short jobs.
    pub(super) async fn take(self: Arc<Self>, patience: Patience) -> Result<Place, Duration> {
        let permit = match Arc::clone(&self.free).try_acquire_owned() {
            Ok(permit) => Some(permit),
            Err(_) => match self.wait(patience.here) {
                Some(_waiting) => {
                    let permit = Arc::clone(&self.free).acquire_owned();
                    timeout(patience.here, permit)
                        .await
                        .ok()
                        .and_then(Result::ok)
                }
                None => None,
            },
        };

        let Some(permit) = permit else {
            return Err(self.lock().come_back(Instant::now(), patience));
        };

        if self.is_full() {
            self.lock().since = Instant::now();
        }

        Ok(Place {
            line: self,
            _permit: permit,
        })
    }

    /// Returns `None` if the jobs that already wait will take longer than `at_most`.
    fn wait(&self, at_most: Duration) -> Option<Waiting<'_>> {
        let mut state = self.lock();
        let pace = state.pace_at(Instant::now());
        (pace.saturating_mul(state.waiting + 1) <= at_most).then(|| {
            state.waiting += 1;
            Waiting(self)
        })
    }

    /// Returns whether the key can be forgotten, since none of its jobs runs, waits or is snoozed.
    pub(super) fn is_over(self: &Arc<Self>, now: Instant) -> bool {
        Arc::strong_count(self) == 1 && self.lock().last_return <= now
    }

    fn is_full(&self) -> bool {
        self.free.available_permits() == 0
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// The current pace: if no slot was freed for longer than usual, runs have become longer.
    fn pace_at(&self, now: Instant) -> Duration {
        self.pace.max(now - self.since)
    }

    /// Returns how long to snooze a job. Snoozed jobs return one after the other, after those that
    /// wait in the worker. If there are too many for that, several return at the same time.
    fn come_back(&mut self, now: Instant, patience: Patience) -> Duration {
        let (pace, away) = match patience.away {
            Some(away) => (self.pace_at(now), away),
            None => {
                // The better the pace is known, the further ahead jobs are planned.
                let factor = 3 + self.samples.min(13);
                (
                    self.pace_at(now) / RETURNS,
                    self.backlog.longest_snooze(now, FIRST_SNOOZE, factor),
                )
            }
        };

        let pace = pace.min(away);
        let first = now + patience.here.min(away);
        let next = self.last_return.max(first) + pace;
        let latest = now + away;
        self.last_return = if next <= latest {
            next
        } else {
            first.max(now + pace)
        };

        self.backlog.snoozed_until(self.last_return);
        self.last_return - now
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if self.line.is_full() {
            let now = Instant::now();
            let mut state = self.line.lock();
            // A moving average, so that neither one long run nor several that end together
            // dominate.
            state.pace = (state.pace * 7 + (now - state.since)) / 8;
            state.since = now;
            state.samples = state.samples.saturating_add(1);
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.lock().waiting -= 1;
    }
}
