//! Tracing spans for runs and for enqueued jobs.
//!
//! [`TraceLayer`] opens a span `goqueue.job` of level `INFO` around every run, from the call of the
//! first inner layer to its result. [`TraceHook`] opens a span `goqueue.enqueue` of level `INFO`
//! for every enqueued job. Their fields follow the OpenTelemetry semantic conventions for
//! messaging; the names are constants of [`goqueue_core::telemetry::field`].
//!
//! ```
//! # use {goqueue_core::{Queue, Worker}, goqueue_middleware::TraceLayer};
//! # fn example(queue: &Queue) {
//! let builder = Worker::builder(queue).layer(TraceLayer::new());
//! # }
//! ```
//!
//! Guide: `docs/src/middleware.md`.
//!
//! | field | value |
//! | --- | --- |
//! | `messaging.operation.name` | `process`, or `enqueue` |
//! | `messaging.operation.type` | `process`, or `create` |
//! | `messaging.message.id` | the job's id |
//! | `messaging.destination.name` | the queue |
//! | `messaging.system` | the driver; `aws_sqs` for SQS |
//! | `job.name` | the job type's name |
//!
//! Spans of runs also have:
//!
//! | field | value |
//! | --- | --- |
//! | `job.attempt` | the number of the delivery, from 1 |
//! | `traceparent` | the W3C Trace Context of the enqueuer, if the job has that header |
//! | `job.outcome` | recorded at the end, see below |
//! | `error` | the error, or the reason for a discard, recorded at the end |
//! | `error.type` | the kind of failure, recorded at the end: `retry`, `permanent`, `undecodable`, `panicked` or `dropped` |
//!
//! The outcome is a label of [`JobOutcome`](goqueue_core::JobOutcome), as far as the result of the
//! run determines it: `succeeded`, `retried`, `snoozed`, `discarded` or `dead`. Runs without a
//! result have one of two others: `panicked`, or `dropped` if the run timed out or the worker was
//! stopped.
//!
//! # OpenTelemetry
//!
//! With the feature `opentelemetry` and a subscriber that has the layer of `tracing-opentelemetry`,
//! [`TraceHook`] sends the enqueuer's trace context in the headers `traceparent` and `tracestate`,
//! and [`TraceLayer`] makes it the parent of the run's span, or a link of it with
//! `TraceLayer::linked`. The spans are named `enqueue QUEUE` and `process QUEUE` and have the kinds
//! producer and consumer. Failed runs have the status error. All attempts of a job have the same
//! parent.
//!
//! If the program has set a global text map propagator, its headers are written too, and read
//! first. So baggage reaches the handler. `traceparent` is always sent, and is used if the
//! propagator finds no parent.
//!
//! All jobs and callbacks of a batch or workflow belong to one trace, under the span
//! `goqueue.batch` or `goqueue.workflow`.
//!
//! # The message log
//!
//! With the feature `log`, the hook and the layer also work for the log. Add [`TraceHook`] with
//! `Log::with_hook`, and [`TraceLayer`] to a `Consumer`. The spans are `goqueue.log.create` for
//! each message and `goqueue.log.process` for each attempt. The context travels in the metadata.

mod hook;
mod layer;
#[cfg(feature = "log")]
mod log;
#[cfg(feature = "opentelemetry")]
mod otel;

use std::future::Future;

use goqueue_core::{
    JobErrorKind, JobResult,
    codec::without_reply,
    job::{Headers, TRACEPARENT},
    middleware::JobRequest,
    telemetry::{field, span},
};
use tracing::{Instrument, Span, field::Empty};

pub use hook::TraceHook;
pub use layer::TraceLayer;

use crate::{
    outcome::outcome_of,
    service::{Answer, answer, service},
};

/// The W3C Trace Context header with vendor-specific data.
const TRACESTATE: &str = "tracestate";

/// Returns the HTTP headers that continue the trace in a request of a handler: the context of the
/// current span if OpenTelemetry records it, or else `traceparent` and `tracestate` from the
/// headers of the job.
#[must_use]
pub fn outgoing_context(of_job: &Headers) -> Headers {
    let mut headers = Headers::new();
    #[cfg(feature = "opentelemetry")]
    otel::inject(&Span::current(), &mut headers);

    if headers.is_empty() {
        let found = [TRACEPARENT, TRACESTATE].map(|name| of_job.get_key_value(name));
        let found = found.into_iter().flatten();
        headers.extend(found.map(|(name, value)| (name.clone(), value.clone())));
    }

    headers
}

service!(TraceLayer makes Trace);

impl TraceLayer {
    fn around<F>(&self, request: JobRequest, run: impl FnOnce(JobRequest) -> F) -> Answer
    where
        F: Future<Output = JobResult> + Send + 'static,
    {
        let watch = self.start(&request);
        let span = watch.span.clone();
        let work = span.in_scope(|| run(request));

        let traced = async move {
            let answer = work.await;
            watch.end(&answer);
            answer
        };
        answer(traced.instrument(span))
    }

    fn start(&self, request: &JobRequest) -> Run {
        let context = request.context();
        let span = tracing::info_span!(
            span::JOB,
            { field::OPERATION } = "process",
            { field::OPERATION_TYPE } = "process",
            { field::ID } = %request.id(),
            { field::QUEUE } = request.queue(),
            { field::SYSTEM } = system(context.queue_handle().capabilities().driver),
            { field::NAME } = request.name(),
            { field::ATTEMPT } = request.attempt(),
            { TRACEPARENT } = request.headers().get(TRACEPARENT).map(String::as_str),
            { field::OUTCOME } = Empty,
            { field::ERROR } = Empty,
            { field::ERROR_TYPE } = Empty,
            otel.name = otel_name("process", request.queue()),
            otel.kind = otel_kind("consumer"),
        );
        #[cfg(feature = "opentelemetry")]
        otel::continue_from(request.headers(), &span, self.links);

        Run {
            span,
            is_last_attempt: context.is_last_attempt(),
            is_ended: false,
        }
    }
}

/// Returns the span name for OpenTelemetry. Without that feature it would only clutter the log.
fn otel_name(operation: &str, queue: &str) -> Option<String> {
    cfg!(feature = "opentelemetry").then(|| format!("{operation} {queue}"))
}

fn otel_kind(kind: &'static str) -> Option<&'static str> {
    cfg!(feature = "opentelemetry").then_some(kind)
}

/// A run and its span. Records the outcome, also if the run is dropped.
struct Run {
    span: Span,
    is_last_attempt: bool,
    is_ended: bool,
}

impl Run {
    fn end(mut self, answer: &JobResult) {
        self.is_ended = true;
        let outcome = outcome_of(answer, self.is_last_attempt);
        self.span.record(field::OUTCOME, outcome.as_str());

        let Err(error) = answer else { return };
        let error_type = match error.kind() {
            JobErrorKind::Snooze(_) => return,
            JobErrorKind::Discard => None,
            JobErrorKind::Permanent => Some("permanent"),
            JobErrorKind::Undecodable => Some("undecodable"),
            _ => Some("retry"),
        };

        let message = without_reply(error.message());
        self.span.record(field::ERROR, message);
        if let Some(error_type) = error_type {
            self.failed(error_type, message);
        }
    }

    fn failed(&self, error_type: &'static str, _message: &str) {
        self.span.record(field::ERROR_TYPE, error_type);
        #[cfg(feature = "opentelemetry")]
        otel::failed(&self.span, _message);
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if !self.is_ended {
            let outcome = if std::thread::panicking() {
                field::PANICKED
            } else {
                field::DROPPED
            };
            self.span.record(field::OUTCOME, outcome);
            self.failed(outcome, outcome);
        }
    }
}

/// Returns the value of `messaging.system`. Of the drivers, the conventions of OpenTelemetry name
/// only SQS.
fn system(driver: &str) -> &str {
    match driver {
        "sqs" => "aws_sqs",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn sqs_has_its_conventional_name() {
        assert_eq!(["sqs", "redis"].map(super::system), ["aws_sqs", "redis"]);
    }
}
