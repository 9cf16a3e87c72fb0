//! The health of the backend in a process without a worker.

use std::{sync::Arc, time::Duration};

use goqueue_core::Queue;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The shortest time between two pings. There are none while no probe asks.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub(super) struct Ping(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// False at first, since the queue has just connected.
    has_failed: bool,
    is_running: bool,
    ended_at: Option<Instant>,
}

impl Ping {
    /// Returns the result of the last ping, and starts the next one if it is due.
    pub(super) fn has_succeeded(&self, queue: &Queue) -> bool {
        let mut state = self.0.lock();
        if !state.is_running && state.ended_at.is_none_or(|at| at.elapsed() >= PAUSE) {
            state.is_running = true;
            let shared = Arc::clone(&self.0);
            let queue = queue.clone();
            tokio::spawn(async move {
                let has_failed = queue.ping().await.is_err();
                *shared.lock() = State {
                    has_failed,
                    is_running: false,
                    ended_at: Some(Instant::now()),
                };
            });
        }

        !state.has_failed
    }
}
