//! The one poll of a worker: a call each second reads the records that its features watch, and the
//! alarm of the timers.
//!
//! No call waits for a change. So a state store needs no notifications, and none can be missed.
//! Only a [dormant](super::dormancy) worker uses one, to learn of timers before its next poll.
//!
//! Three methods wait for a read:
//!
//! - `next_read` is for background work. It waits for the regular read, so it adds no call unless
//!   the worker is dormant.
//! - `read_again` is for a job that waits in its slot. It starts a read at once.
//! - `catch_up` comes before new jobs start. It only waits if the worker was dormant.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFuture};

use super::{Shared, alarm::Heard};
use crate::{context::RunningJob, error::Result, store::alarm_key};

/// The time between two reads. With the time of the call, changes take effect within two seconds.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Poll {
    /// Set by the first successful `read_watched`, and never cleared.
    has_read: AtomicBool,
    /// Whether the last regular read has failed.
    has_failed: AtomicBool,
    /// Notified by jobs that wait for the next read.
    wanted: Notify,
    /// The read that begins next. Waiters clone it, and `run` replaces it when it begins.
    next_read: Mutex<Read>,
    /// The first read of a worker that was dormant. All jobs wait for it, not only the one that has
    /// woken the worker.
    read_after_waking: Mutex<Option<Read>>,
    /// Set by `read_watched`, and awaited by the timers in `alarm.rs`.
    pub(super) alarm: Heard,
}

/// Signals the end of one read, successful or not. The token only serves as a latch.
#[derive(Clone, Debug, Default)]
struct Read(CancellationToken);

impl Read {
    fn finish_on_drop(self) -> DropGuard {
        self.0.drop_guard()
    }

    fn finished(&self) -> WaitForCancellationFuture<'_> {
        self.0.cancelled()
    }

    fn is_finished(&self) -> bool {
        self.0.is_cancelled()
    }
}

/// Reads every second, and when a job asks for it. Runs until aborted, since running jobs can also
/// be cancelled during a shutdown.
pub(super) async fn run(shared: Arc<Shared>) {
    if shared.queue.state_store().is_none() {
        // Ending this task would stop the worker.
        return std::future::pending().await;
    }

    let poll = &shared.poll;
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick is immediate, and the fetcher reads before its first reservation.
    ticks.tick().await;

    // This guard keeps the worker unhealthy until a read succeeds.
    let mut _failing = None;
    let lender = shared.queue.state_lender().unwrap_or(shared.driver());
    let mut alarms = lender.dispatcher().alarms();

    loop {
        let dormant_for = shared.update_dormancy(poll.has_failed.load(Ordering::Acquire));
        dormant_for.inspect(|pause| ticks.reset_after(*pause));
        tokio::select! {
            biased;
            _ = ticks.tick() => {}
            () = poll.wanted.notified() => {}
            _ = alarms.changed(), if dormant_for.is_some() => {}
        }
        if dormant_for.is_some() {
            ticks.reset();
        }
        alarms.mark_unchanged();

        // Dropped at the end of the iteration, so that waiters see the new `has_failed`.
        let _done = mem::take(&mut *poll.next_read.lock()).finish_on_drop();
        let answer = read_and_follow_up(&shared).await;

        _failing = answer
            .as_ref()
            .err()
            .map(|error| shared.health.failing(error));
        poll.has_failed.store(answer.is_err(), Ordering::Release);
        if let Err(error) = answer
            && shared.may_warn_of_store()
        {
            tracing::warn!(
                %error,
                "failed to read which queues are paused and which jobs cancelled; continuing with the last state, and postponing jobs that need the state store"
            );
        }
    }
}

async fn read_and_follow_up(shared: &Shared) -> Result<()> {
    shared.read_watched().await?;
    for watch in &shared.hooks.watches {
        watch.follow_up(shared).await?;
    }
    Ok(())
}

impl Shared {
    /// Reads the watched records with a call of its own.
    /// Unlike a regular read, it runs no follow-ups and does not end the three waits below.
    pub(crate) async fn read_watched(&self) -> Result<()> {
        if let Some(store) = self.patient.optional_store() {
            let watches = &self.hooks.watches;
            let keys = Vec::from_iter(watches.iter().map(|watch| watch.keys(self)));
            let asked = Instant::now();
            let all = [keys.concat(), vec![alarm_key()]].concat();

            let records = store.read(&all).await;
            self.outage.note(asked, records.is_ok());

            let mut records = records?.into_iter();
            for (watch, keys) in watches.iter().zip(keys) {
                let records = Vec::from_iter(records.by_ref().take(keys.len()));
                watch.update(self, &keys, &records, asked);
            }
            if let Some(Some(alarm)) = records.next() {
                self.poll.alarm.note(alarm.version);
            }
        }

        self.poll.has_read.store(true, Ordering::Release);
        Ok(())
    }

    /// Returns whether a read has succeeded. Until then the worker reserves no job, since its queue
    /// may be paused.
    pub(super) fn has_read_watched(&self) -> bool {
        self.poll.has_read.load(Ordering::Acquire)
    }

    /// Waits for the end of a regular read that begins after now. Returns whether it has succeeded.
    /// Never returns without a state store, since the poll then makes no reads.
    pub(crate) async fn next_read(&self) -> bool {
        let read = self.poll.next_read.lock().clone();
        if self.wake() {
            self.poll.wanted.notify_one();
        }

        read.finished().await;
        !self.poll.has_failed.load(Ordering::Acquire)
    }

    /// Wakes a dormant worker, and waits until it has read the watched records. Called before new
    /// jobs start. Returns whether the worker was dormant.
    pub(super) async fn catch_up(&self) -> bool {
        let read = {
            let mut read = self.poll.read_after_waking.lock();
            if self.wake() {
                *read = Some(self.poll.next_read.lock().clone());
                self.poll.wanted.notify_one();
            }
            read.take_if(|read| read.is_finished());
            read.clone()
        };

        if let Some(read) = &read {
            self.stop.run_until_cancelled(read.finished()).await;
        }
        read.is_some()
    }

    /// Starts the next read at once, and waits for it. Jobs that wait at the same time share it.
    /// Returns false if the store fails or the job is stopped.
    pub(crate) async fn read_again(&self, job: &RunningJob) -> bool {
        let works = || !self.poll.has_failed.load(Ordering::Acquire);
        if self.queue.state_store().is_none() || !works() {
            return false;
        }

        let read = self.poll.next_read.lock().clone();
        self.poll.wanted.notify_one();
        tokio::select! {
            biased;
            () = job.token().cancelled() => false,
            () = read.finished() => works(),
        }
    }
}
