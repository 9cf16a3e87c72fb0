//! The layer that counts runs.

/// Counts started runs and runs in progress. [`record`](super::record) counts their results;
/// [`with_metrics`](super::with_metrics) adds both.
///
/// Add it outside of layers that skip or limit jobs, so that it counts every run.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct MetricsLayer {}

impl MetricsLayer {
    /// Creates the layer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}
