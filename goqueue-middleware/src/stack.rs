use goqueue_core::WorkerBuilder;

/// Adds the layers that need no settings, if their features are enabled, outermost first: trace, logging,
/// metrics, deadline, catch-panic.
///
/// Layers that are added to the builder afterwards are inside of these, so they see a panic as a run
/// without a result. If they should see a failure, add another `CatchPanicLayer` at the end.
#[must_use = "a worker is made by `build`"]
pub fn default_stack(builder: WorkerBuilder) -> WorkerBuilder {
    #[cfg(feature = "trace")]
    let builder = builder.layer(crate::TraceLayer::new());
    #[cfg(feature = "logging")]
    let builder = builder.layer(crate::LogLayer::new());
    #[cfg(feature = "metrics")]
    let builder = crate::with_metrics(builder);
    #[cfg(feature = "deadline")]
    let builder = builder.layer(crate::DeadlineLayer::new());
    #[cfg(feature = "catch-panic")]
    let builder = builder.layer(crate::CatchPanicLayer::new());
    builder
}
