//! The layer that refuses expired jobs, and its settings.

/// Does not run jobs whose header [`EXPIRES_AT`](super::EXPIRES_AT) is in the past, by this
/// worker's clock. Expired jobs are logged at level `WARN` and discarded or dead-lettered. A job
/// with an invalid header is dead-lettered.
///
/// A job that has started is not stopped; use a timeout for that. A failed job is retried only
/// until it expires.
///
/// Add it outside of the layers that limit, and inside of those that observe.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeadlineLayer {
    pub(super) keeps: bool,
}

impl DeadlineLayer {
    /// Creates a layer that discards expired jobs.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Dead-letters expired jobs instead of discarding them.
    #[must_use]
    pub fn dead_letter(mut self) -> Self {
        self.keeps = true;
        self
    }
}
