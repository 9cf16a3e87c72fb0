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
    /// The last call failed. The worker keeps retrying.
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
    changed: Instant,
    last_error: Option<String>,
}

impl HealthCell {
    pub(crate) fn new() -> Self {
        let (status, changed) = (HealthStatus::Starting, Instant::now());
        Self(Mutex::new(State {
            status,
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
        if self.change(HealthStatus::Unhealthy, Some(error)) != HealthStatus::Unhealthy {
            tracing::warn!(%error, "backend is unreachable; retrying with backoff");
        }
    }

    /// Sets the status and returns the previous one.
    fn change(&self, to: HealthStatus, error: Option<&crate::error::Error>) -> HealthStatus {
        let mut state = self.lock();
        if let Some(error) = error {
            state.last_error = Some(error.to_string());
        }
        let before = state.status;
        if before != to {
            state.status = to;
            state.changed = Instant::now();
        }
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
