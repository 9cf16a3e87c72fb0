//! The circuit breaker's layer and its settings.

use std::time::Duration;

use super::{circuit::Rule, circuits::Circuits};
use crate::key::{Key, countable, keyed};

/// Pauses jobs whose dependency is down: after a number of consecutive failures, no job of the same
/// key runs for a while. Then one job runs as a trial, and its result closes the circuit or keeps
/// it open. Paused jobs are snoozed, which uses no attempt.
///
/// A failure is an error that would be retried, a panic or a timeout. A success resets the count.
/// Runs that started before the circuit opened are ignored afterwards.
/// [`permanent`](goqueue_core::JobError::permanent), [`discard`](goqueue_core::JobError::discard)
/// and [`snooze`](goqueue_core::JobError::snooze) concern only the job, and count as neither.
///
/// By default the key is the job name. Only the jobs of this worker are counted.
///
/// Add it outside of the layers that limit, and inside of those that observe.
///
/// ```
/// use std::time::Duration;
/// use goqueue_middleware::CircuitBreakerLayer;
///
/// let layer = CircuitBreakerLayer::new(5, Duration::from_secs(30))
///     .by(|job| job.headers().get("host").cloned());
/// # let _ = layer;
/// ```
#[derive(Clone, Debug)]
pub struct CircuitBreakerLayer {
    pub(super) key: Key,
    pub(super) circuits: Circuits,
}

keyed!(CircuitBreakerLayer);

impl CircuitBreakerLayer {
    /// Creates a layer that opens after `failures` consecutive failures (at least one) for
    /// `open_for` (at most a year).
    #[must_use]
    pub fn new(failures: u32, open_for: Duration) -> Self {
        Self {
            key: Key::Name,
            circuits: Circuits::new(Rule {
                failures: failures.max(1),
                open_for: countable(open_for),
            }),
        }
    }
}
