//! The default stack of layers.

use goqueue_core::WorkerBuilder;
#[allow(unused_imports, reason = "each layer is a feature")]
use goqueue_core::worker::LayerRole;

/// Adds the layers that need no settings, if their features are enabled, outermost first: trace,
/// logging, metrics, deadline, catch-panic.
///
/// Layers that are added to the builder afterwards are inside of these, and see a panic of the
/// handler as an ordinary error. If you add a `TraceLayer`, a `LogLayer` or a `DeadlineLayer`
/// yourself, the default one is left out.
#[must_use = "a worker is made by `build`"]
pub fn default_stack(builder: WorkerBuilder) -> WorkerBuilder {
    #[cfg(feature = "trace")]
    let builder = builder
        .layer(crate::TraceLayer::new())
        .in_role(LayerRole::Default);

    #[cfg(feature = "logging")]
    let builder = builder
        .layer(crate::LogLayer::new())
        .in_role(LayerRole::Default);

    #[cfg(feature = "metrics")]
    let builder = crate::with_metrics(builder);

    #[cfg(feature = "deadline")]
    let builder = builder
        .layer(crate::DeadlineLayer::new())
        .in_role(LayerRole::Default);

    #[cfg(feature = "catch-panic")]
    // The outer layer catches the panics of layers that are added later. The innermost layer
    // catches the panics of the handler.
    let builder = builder
        .layer(crate::CatchPanicLayer::new())
        .layer(crate::CatchPanicLayer::new())
        .in_role(LayerRole::Innermost);

    builder
}
