//! The span of an enqueued job.

use goqueue_core::{
    BoxError, EnqueueHook,
    queue::IncomingJob,
    telemetry::{field, span},
};

/// Opens a tracing span for every job that is enqueued through a queue handle, for
/// [`Queue::with_hook`](goqueue_core::Queue::with_hook). The [module](super) lists its fields.
///
/// With the feature `opentelemetry` it also adds the span's `traceparent` and `tracestate` headers
/// to the job, so that the spans of its runs continue the trace. Headers that the caller has set
/// are kept.
///
/// Add it last, so that jobs refused by another hook create no span.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct TraceHook {}

impl TraceHook {
    /// Creates the hook.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

impl EnqueueHook for TraceHook {
    fn before(&self, job: &mut IncomingJob) -> Result<(), BoxError> {
        let span = tracing::info_span!(
            span::ENQUEUE,
            { field::OPERATION } = "enqueue",
            { field::OPERATION_TYPE } = "create",
            { field::ID } = %job.id(),
            { field::QUEUE } = job.queue().as_str(),
            { field::SYSTEM } = super::system(job.driver()),
            { field::NAME } = job.name(),
            otel.name = super::otel_name("enqueue", job.queue().as_str()),
            otel.kind = super::otel_kind("producer"),
        );

        #[cfg(feature = "opentelemetry")]
        super::otel::inject(&span, job.headers_mut());
        drop(span);
        Ok(())
    }
}
