//! The logging layer and its settings.

use std::time::Duration;

/// Logs every run through `tracing`. The [module](super) lists the lines.
///
/// Add it as the outermost layer, or directly inside of [`TraceLayer`](crate::trace::TraceLayer):
/// then the lines belong to the job's span and have the final result.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogLayer {
    pub(super) quiet_below: Duration,
}

impl LogLayer {
    /// Creates a layer that logs every success at level `INFO`.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Logs successes that took less than this at level `DEBUG`.
    #[must_use]
    pub fn quiet_below(mut self, time: Duration) -> Self {
        self.quiet_below = time;
        self
    }
}
