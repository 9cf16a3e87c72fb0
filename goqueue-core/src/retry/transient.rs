//! The backoff for driver calls that have failed with a transient error.

use std::{fmt, time::Duration};

use backoff::{ExponentialBackoff, ExponentialBackoffBuilder, backoff::Backoff};
use tokio::time::Instant;

use super::jitter;

/// Backoff for failing driver calls: starts at 50 ms and grows by half each time up to 5 s, with 25
/// % jitter so that workers do not retry in lockstep. It never gives up.
///
/// This is the only use of the `backoff` crate.
pub struct TransientBackoff {
    pauses: ExponentialBackoff,
    created_at: Instant,
}

impl TransientBackoff {
    /// Creates a backoff that starts with the shortest pause.
    #[must_use]
    pub fn new() -> Self {
        Self {
            pauses: ExponentialBackoffBuilder::new()
                .with_initial_interval(Duration::from_millis(50))
                .with_multiplier(1.5)
                .with_max_interval(Duration::from_secs(5))
                // The jitter of `backoff` cannot be seeded, so `next_pause` adds its own.
                .with_randomization_factor(0.0)
                .with_max_elapsed_time(None)
                .build(),
            created_at: Instant::now(),
        }
    }

    /// Returns the next pause.
    pub fn next_pause(&mut self) -> Duration {
        let mean = self
            .pauses
            .next_backoff()
            .unwrap_or(self.pauses.max_interval);
        mean * 3 / 4 + jitter(mean / 2, self.created_at)
    }

    /// Starts over with the shortest pause, after a success.
    pub fn reset(&mut self) {
        self.pauses.reset();
    }
}

impl Default for TransientBackoff {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for TransientBackoff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransientBackoff")
            .field("next", &self.pauses.current_interval)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_ceiling_and_start_over() {
        let mut backoff = TransientBackoff::new();
        assert!(backoff.next_pause() <= Duration::from_millis(63));

        let last = (0..100).map(|_| backoff.next_pause()).last().unwrap();
        assert!((3_750..=6_250).contains(&last.as_millis()), "{last:?}");

        backoff.reset();
        assert!(backoff.next_pause() <= Duration::from_millis(63));
    }
}
