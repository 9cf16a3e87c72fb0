//! The column for the context of a trace.

use goqueue::middleware::{TraceHook, TraceLayer};
use opentelemetry::trace::{TraceContextExt, TracerProvider};
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::{Instrument, Level, subscriber::DefaultGuard};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::{filter::filter_fn, prelude::*};

use super::prelude::*;

/// Gives the spans of this thread trace ids. The cells share it, so none can set it by itself.
pub(crate) fn record_spans() -> DefaultGuard {
    let tracer = SdkTracerProvider::builder().build().tracer("operations");
    let spans = filter_fn(|site| site.is_span() && *site.level() <= Level::INFO);

    let layer = tracing_opentelemetry::layer().with_tracer(tracer);
    crate::capture::Capture::capture(tracing_subscriber::registry().with(spans).with(layer))
}

/// All jobs and callbacks belong to the trace in which the work was enqueued.
pub(super) async fn trace_context(cell: &mut Cell) -> Check {
    cell.add_hook(TraceHook::new());
    let request = tracing::info_span!("request");
    let trace = request.context().span().span_context().trace_id();

    let work = cell.enqueue(&cell.plan("a")).instrument(request).await?;
    cell.start_with(cell.worker().layer(TraceLayer::new()))?;
    cell.succeeds(&work).await?;

    let is_in_it = |run: &Run| {
        let parent = run.headers.get("traceparent");
        parent.is_some_and(|parent| parent.contains(&trace.to_string()))
    };
    let jobs = [work.kind.tasks(), work.kind.callbacks()].concat();
    cell.each_run(&work, &jobs, "the trace", is_in_it)
}
