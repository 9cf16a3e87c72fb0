//! With `worker.idle_poll`, a worker without jobs becomes *dormant*, and makes almost no calls.
//!
//! Pauses, cancellations and limits only matter to jobs. So a dormant worker polls rarely, and once
//! more before it starts a job. A worker with a paused queue stays awake, since nothing else would
//! tell it of the resume.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use super::Shared;

/// How long a worker stays awake after it was last needed.
const AWAKE_FOR: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Dormancy {
    is_dormant: watch::Sender<bool>,
    /// When the worker was last needed. Locked while `is_dormant` changes.
    needed_at: Mutex<Instant>,
}

impl Dormancy {
    pub(super) fn new() -> Self {
        Self {
            is_dormant: watch::Sender::new(false),
            needed_at: Mutex::new(Instant::now()),
        }
    }
}

impl Shared {
    fn idle_poll(&self) -> Option<Duration> {
        self.queue.config().worker.idle_poll
    }

    pub(crate) fn is_dormant(&self) -> bool {
        *self.dormancy.is_dormant.borrow()
    }

    /// Called after each read of the poll. Returns the time until the next one if the worker is
    /// dormant now.
    pub(super) fn update_dormancy(&self, has_failed: bool) -> Option<Duration> {
        let pause = self.idle_poll()?;
        let is_needed = has_failed
            || self.running.len() > 0
            || !(self.settings.queues.iter()).all(|(queue, _)| self.serves(queue));

        let mut needed_at = self.dormancy.needed_at.lock();
        if is_needed {
            *needed_at = Instant::now();
        }

        let is_dormant = needed_at.elapsed() >= AWAKE_FOR;
        self.dormancy.is_dormant.send_replace(is_dormant);
        is_dormant.then_some(pause)
    }

    /// Keeps the worker awake for a while. Returns whether it was dormant; the caller then has to
    /// start a read.
    pub(super) fn wake(&self) -> bool {
        if self.idle_poll().is_none() {
            return false;
        }

        let mut needed_at = self.dormancy.needed_at.lock();
        *needed_at = Instant::now();
        self.dormancy.is_dormant.send_replace(false)
    }

    /// Returns the most time by which a dormant worker puts off regular work.
    pub(crate) fn longest_rest(&self) -> Duration {
        self.queue.config().worker.longest_rest()
    }

    /// Waits for the next round of regular work: for `pause`, and then while the worker is dormant.
    pub(crate) async fn rest(&self, pause: Duration) {
        let until = Instant::now() + self.longest_rest();
        sleep(pause).await;

        let mut is_dormant = self.dormancy.is_dormant.subscribe();
        let _ = timeout_at(until, is_dormant.wait_for(|is| !is)).await;
    }
}
