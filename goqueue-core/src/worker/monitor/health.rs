//! Tracks whether a worker can reach its backend.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Whether a worker can reach its backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthStatus {
    /// No call has completed yet.
    Starting,
    /// The last call succeeded.
    Healthy,
    /// The last call failed, or the worker cannot store results or read pauses. It keeps retrying.
    Unhealthy,
}

/// The health of the backend, as seen by a worker.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Health {
    /// The current status.
    pub status: HealthStatus,
    /// The time since the status changed.
    pub since: Duration,
    /// The last error. Kept after recovery.
    pub last_error: Option<String>,
}

#[derive(Debug)]
pub(crate) struct HealthCell(Mutex<State>);

#[derive(Debug)]
struct State {
    status: HealthStatus,
    /// The status by the last call alone.
    last_call: HealthStatus,
    /// The number of [`Failing`] guards.
    failing: usize,
    changed: Instant,
    last_error: Option<String>,
}

impl State {
    fn update(&mut self) {
        let status = match self.failing {
            0 => self.last_call,
            _ => HealthStatus::Unhealthy,
        };
        if self.status != status {
            (self.status, self.changed) = (status, Instant::now());
        }
    }
}

/// Keeps a worker unhealthy while one of its parts is stuck, although its other calls succeed.
#[derive(Debug)]
pub(crate) struct Failing<'a>(&'a HealthCell);

impl Drop for Failing<'_> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.failing -= 1;
        state.update();
    }
}

impl HealthCell {
    pub(crate) fn new() -> Self {
        let status = HealthStatus::Starting;
        let changed = Instant::now();
        Self(Mutex::new(State {
            status,
            last_call: status,
            failing: 0,
            changed,
            last_error: None,
        }))
    }

    pub(crate) fn good(&self) {
        if self.change(HealthStatus::Healthy, None) == HealthStatus::Unhealthy {
            tracing::info!("backend is reachable again");
        }
    }

    pub(crate) fn bad(&self, error: &crate::error::Error) {
        if self.change(HealthStatus::Unhealthy, Some(error)) == HealthStatus::Unhealthy {
            return;
        }

        if error.is_transient() {
            tracing::warn!(%error, "backend is unreachable; retrying with backoff");
        } else {
            tracing::warn!(%error, "backend has refused a call; retrying with backoff");
        }
    }

    pub(crate) fn failing(&self, error: &crate::error::Error) -> Failing<'_> {
        let mut state = self.lock();
        state.last_error = Some(error.to_string());
        state.failing += 1;
        state.update();
        Failing(self)
    }

    /// Records the result of a call, and returns the result of the previous call.
    fn change(&self, to: HealthStatus, error: Option<&crate::error::Error>) -> HealthStatus {
        let mut state = self.lock();
        if let Some(error) = error {
            state.last_error = Some(error.to_string());
        }

        let before = std::mem::replace(&mut state.last_call, to);
        state.update();
        before
    }

    pub(crate) fn read(&self) -> Health {
        let state = self.lock();
        Health {
            status: state.status,
            since: state.changed.elapsed(),
            last_error: state.last_error.clone(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}
