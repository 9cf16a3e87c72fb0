//! Tells features when to ask for their timers, so that an idle worker makes no call for them.
//!
//! Each query also returns when the next known timer is due. The worker's poll learns of new timers
//! from the *alarm*, a record that changes when a timer is set.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until},
};

use super::Shared;
use crate::error::Result;

/// The time between two queries while timers are being set. One change of the alarm covers all
/// timers that are set within this interval.
const TIMER_INTERVAL: Duration = Duration::from_secs(5);

/// What the poll knows of the alarm. Not a `watch` channel, which wakes its receivers in a random
/// order.
#[derive(Debug, Default)]
pub(super) struct Heard {
    /// The version of the alarm, and when the poll has found it.
    last: Mutex<Option<(u64, Instant)>>,
    changed: Notify,
}

impl Heard {
    pub(super) fn note(&self, version: u64) {
        let mut last = self.last.lock();
        if last.is_none_or(|(known, _)| known != version) {
            *last = Some((version, Instant::now()));
            self.changed.notify_waiters();
        }
    }

    /// Waits until the alarm reports timers that a query at `asked_at` may have missed.
    async fn missed_by(&self, asked_at: Instant) {
        loop {
            let changed = self.changed.notified();
            if (self.last.lock()).is_some_and(|(_, at)| asked_at < at + TIMER_INTERVAL) {
                return;
            }
            changed.await;
        }
    }
}

/// Paces the queries for one kind of timers.
pub(crate) struct Alarm<'a> {
    shared: &'a Shared,
    longest: Duration,
    asked_at: Instant,
}

impl Shared {
    /// Creates the pacing for one kind of timers. A worker that is awake queries at least every
    /// `longest`, since the alarm can miss a timer: that of a signal in a transaction, or any whose
    /// write takes seconds and relies on an earlier change of the alarm.
    pub(crate) fn alarm(&self, longest: Duration) -> Alarm<'_> {
        Alarm {
            shared: self,
            longest,
            asked_at: Instant::now(),
        }
    }

    /// Calls `fire` whenever one of its timers can be due, until this is dropped. `fire` returns
    /// the time until the next timer is due, and `next` is that time at the start. `longest` is as
    /// for [`alarm`](Self::alarm).
    pub(crate) async fn fire_timers<F: Future<Output = Result<Option<Duration>>>>(
        &self,
        what: &'static str,
        mut next: Option<Duration>,
        longest: Duration,
        fire: impl Fn() -> F,
    ) {
        let mut alarm = self.alarm(longest);
        loop {
            alarm.wait(next.map(|next| next.max(TIMER_INTERVAL))).await;
            next = fire().await.unwrap_or_else(|error| {
                tracing::debug!(%error, "failed to check {what}");
                Some(Duration::ZERO)
            });
        }
    }
}

impl Alarm<'_> {
    /// Waits until a timer can be due. `next` is the time until the earliest known timer is due.
    pub(crate) async fn wait(&mut self, next: Option<Duration>) {
        let asked_at = self.asked_at;
        let heard = &self.shared.poll.alarm;
        let is_set = async {
            heard.missed_by(asked_at).await;
            sleep_until(asked_at + TIMER_INTERVAL).await;
        };

        tokio::select! {
            biased;
            () = sleep(next.unwrap_or_default()), if next.is_some() => {}
            () = is_set => {}
            () = self.shared.rest(self.longest) => {}
        }

        self.asked_at = Instant::now();
    }
}
