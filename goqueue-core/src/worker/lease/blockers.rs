//! Keeps handlers that block their threads from holding up the renewal of leases.
//!
//! A renewal needs several turns of the runtime, and each would wait behind all handlers that are
//! ready. So when a slow poll ends and leases run short, no handler is polled for a moment.

use std::{
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::{context::JobContext, job::JobId, worker::Shared};

/// The duration from which a poll of a handler counts as blocking.
const SLOW_POLL: Duration = Duration::from_millis(10);
/// How long handlers are held for a renewal. At most a twentieth of the lease.
const HOLD: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Blockers {
    /// Whether `held_until` is set, so that most polls need not lock it.
    is_holding: AtomicBool,
    held_until: Mutex<Option<Instant>>,
    /// The slowest poll since the task that renews leases last woke. That task takes it.
    slowest: Mutex<Option<SlowPoll>>,
}

/// A poll of a handler that has blocked its thread.
#[derive(Debug)]
pub(super) struct SlowPoll {
    pub(super) job: JobId,
    pub(super) name: String,
    pub(super) took: Duration,
}

impl Blockers {
    pub(super) fn take_slowest(&self) -> Option<SlowPoll> {
        self.slowest.lock().take()
    }

    fn held_until(&self) -> Option<Instant> {
        if !self.is_holding.load(Relaxed) {
            return None;
        }

        let mut until = self.held_until.lock();
        until.take_if(|until| *until <= Instant::now());
        self.is_holding.store(until.is_some(), Relaxed);
        *until
    }

    fn hold_for(&self, time: Duration) {
        let mut until = self.held_until.lock();
        *until = Some(Instant::now() + time);
        self.is_holding.store(true, Relaxed);
    }
}

/// Times the polls of one handler, and delays them while handlers are held.
#[derive(Default)]
pub(crate) struct TimedPolls {
    hold: Option<Pin<Box<Sleep>>>,
}

impl TimedPolls {
    pub(crate) fn poll<T>(
        &mut self,
        shared: &Shared,
        job: &JobContext,
        task: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if let Some(until) = shared.blockers.held_until() {
            let hold = self.hold.insert(Box::pin(sleep_until(until)));
            ready!(hold.as_mut().poll(task));
        }

        let began = Instant::now();
        let polls = &job.running().polls;
        polls.fetch_add(1, Relaxed);
        let polled = poll(task);
        polls.fetch_add(1, Relaxed);
        let took = began.elapsed();

        if took >= SLOW_POLL {
            note_slow_poll(shared, job, took);
        }
        polled
    }
}

#[cold]
fn note_slow_poll(shared: &Shared, job: &JobContext, took: Duration) {
    let mut slowest = shared.blockers.slowest.lock();
    if slowest.as_ref().is_none_or(|other| other.took < took) {
        *slowest = Some(SlowPoll {
            job: job.id(),
            name: job.name().into(),
            took,
        });
    }
    drop(slowest);

    // A lease that is renewed in time has about half of its length left, so less than two fifths
    // means that a renewal is late. The next poll may take as long as this one.
    let lease = shared.settings.lease;
    let needed_until = Instant::now() + took + lease * 2 / 5;
    let first_end = shared.running.first_end();
    if first_end.is_some_and(|end| end < needed_until) {
        shared.blockers.hold_for(HOLD.min(lease / 20));
    }
}
