//! The spans of the message log, from the publisher to the handler of a consumer.

use std::task::{Context, Poll};

use goqueue_core::{BoxError, JobError, job::TRACEPARENT, telemetry::field};
use goqueue_log::{
    MessageContext, Metadata, PublishHook, TopicName,
    telemetry::{span, target},
};
use tower::Service;
use tracing::{Instrument, field::Empty};

use super::{Run, Trace, TraceHook, otel_kind, otel_name};
use crate::service::{Answer, answer};

impl PublishHook for TraceHook {
    fn before(&self, topic: &TopicName, _metadata: &mut Metadata) {
        let _span = tracing::info_span!(
            target: target::PUBLISHER,
            span::CREATE,
            { field::OPERATION } = "create",
            { field::OPERATION_TYPE } = "create",
            { field::QUEUE } = topic.as_str(),
            otel.name = otel_name("create", topic.as_str()),
            otel.kind = otel_kind("producer"),
        );

        #[cfg(feature = "opentelemetry")]
        super::otel::inject(&_span, _metadata);
    }
}

impl<S> Service<MessageContext> for Trace<S>
where
    S: Service<MessageContext, Response = ()>,
    S::Error: Into<JobError>,
    S::Future: Send + 'static,
{
    type Response = ();
    type Error = BoxError;
    type Future = Answer;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        let ready = self.inner.poll_ready(cx);
        ready.map_err(|error| error.into().into_boxed())
    }

    fn call(&mut self, request: MessageContext) -> Answer {
        let message = request.message();
        let topic = request.topic().as_str();
        let span = tracing::info_span!(
            target: target::SUBSCRIBER,
            span::PROCESS,
            { field::OPERATION } = "process",
            { field::OPERATION_TYPE } = "process",
            { field::ID } = %message.id,
            { field::QUEUE } = topic,
            { field::SYSTEM } = request.driver(),
            messaging.destination.partition.id = %message.partition,
            messaging.consumer.group.name = %request.group(),
            offset = message.offset,
            attempt = request.attempt(),
            { TRACEPARENT } = message.metadata.get(TRACEPARENT).map(String::as_str),
            { field::ERROR } = Empty,
            { field::ERROR_TYPE } = Empty,
            otel.name = otel_name("process", topic),
            otel.kind = otel_kind("consumer"),
        );
        #[cfg(feature = "opentelemetry")]
        super::otel::continue_from(&message.metadata, &span, self.layer.links);

        let run = Run {
            span: span.clone(),
            is_last_attempt: request.is_last_attempt(),
            is_ended: false,
        };

        let work = span.in_scope(|| self.inner.call(request));
        let traced = async move {
            let answer = work.await.map_err(Into::into);
            run.end(&answer);
            answer
        };
        answer(traced.instrument(span))
    }
}
