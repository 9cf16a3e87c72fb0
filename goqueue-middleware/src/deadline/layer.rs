//! The layer that refuses expired jobs, and its settings.

/// Refuses expired jobs before the layers inside it see them, or keeps them as
/// [dead letters](Self::dead_letter). Without this layer, a worker discards them next to the handler.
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
