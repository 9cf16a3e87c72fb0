//! The tracing layer and its settings.

/// Opens a tracing span for every run. The [module](super) lists its fields.
///
/// Add it as the outermost layer: then the log lines of other layers belong to the job's span, and
/// the recorded outcome is the final one.
#[derive(Clone, Copy, Debug, Default)]
pub struct TraceLayer {
    #[cfg(feature = "opentelemetry")]
    pub(super) links: bool,
}

impl TraceLayer {
    /// Creates the layer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a new trace for each run and links it to the enqueuer's, instead of continuing that
    /// trace. Use it for jobs that run long after they were enqueued, and for enqueuers of very
    /// many jobs, whose traces would become too long to read.
    #[cfg(feature = "opentelemetry")]
    #[must_use]
    pub fn linked(mut self) -> Self {
        self.links = true;
        self
    }
}
