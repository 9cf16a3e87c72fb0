//! Logs every run.
//!
//! ```
//! # use {goqueue_core::{Queue, Worker}, goqueue_middleware::LogLayer};
//! # fn example(queue: &Queue) {
//! let builder = Worker::builder(queue).layer(LogLayer::new());
//! # }
//! ```
//!
//! Guide: `docs/src/middleware.md`.
//!
//! | line | level | fields |
//! | --- | --- | --- |
//! | `job started` | `DEBUG` | `job`, `name`, `queue`, `attempt` |
//! | `job succeeded` | `INFO`, or `DEBUG` if [faster](LogLayer::quiet_below) | the same, `took` |
//! | `job snoozed` | `DEBUG` | the same, `took`, `delay` |
//! | `job discarded` | `DEBUG`; the worker logs it at `INFO` | the same, `took`, `reason` |
//! | `job failed` | `WARN`, or `DEBUG` if it is dead; the worker logs that at `ERROR` | the same, `took`, `error`, `outcome` |
//! | `job panicked`, `job dropped` | `WARN` | the same, `took` |
//!
//! The worker also logs the `WARN` for a job that was enqueued with `replace`, since only it learns
//! whether that job is retried.
//!
//! Inside of the span of [`TraceLayer`](crate::trace::TraceLayer) the lines omit the first four
//! fields, which the span has.

mod layer;

use std::future::Future;

use goqueue_core::{
    JobContext, JobId, JobOutcome, JobResult, codec::without_reply, middleware::JobRequest,
    telemetry::field,
};
use tokio::time::Instant;
use tracing::{
    Span,
    field::{DisplayValue, display},
};

pub use layer::LogLayer;

use crate::{
    outcome::outcome_of,
    service::{Answer, answer, service},
};

service!(LogLayer makes Log);

impl LogLayer {
    fn around<F>(&self, request: JobRequest, run: impl FnOnce(JobRequest) -> F) -> Answer
    where
        F: Future<Output = JobResult> + Send + 'static,
    {
        let entry = Entry::start(*self, request.context().clone());
        let work = run(request);

        answer(async move {
            let answer = work.await;
            entry.end(&answer);
            answer
        })
    }
}

/// A run in progress. Logs its end, also if it is dropped.
struct Entry {
    layer: LogLayer,
    cx: JobContext,
    started: Instant,
    is_in_span: bool,
    is_told: bool,
}

/// The fields that identify a run; `None` if its span has them.
type Subject<'a> = (
    Option<DisplayValue<JobId>>,
    Option<&'a str>,
    Option<&'a str>,
    Option<u32>,
);

impl Entry {
    fn start(layer: LogLayer, cx: JobContext) -> Self {
        let entry = Self {
            layer,
            cx,
            started: Instant::now(),
            is_in_span: Span::current().has_field(field::ID),
            is_told: false,
        };

        let (job, name, queue, attempt) = entry.subject();
        tracing::debug!(job, name, queue, attempt, "job started");
        entry
    }

    fn subject(&self) -> Subject<'_> {
        if self.is_in_span {
            return (None, None, None, None);
        }

        let cx = &self.cx;
        (
            Some(display(cx.id())),
            Some(cx.name()),
            Some(cx.queue()),
            Some(cx.attempt()),
        )
    }

    fn end(mut self, answer: &JobResult) {
        self.is_told = true;

        let (job, name, queue, attempt) = self.subject();
        let took = self.started.elapsed();
        let outcome = outcome_of(answer, self.cx.is_last_attempt());
        let reason = answer
            .as_ref()
            .err()
            .map(|error| without_reply(error.message()));

        // The level of a `tracing` event is static, so each level needs its own call.
        match outcome {
            JobOutcome::Succeeded if took < self.layer.quiet_below => {
                tracing::debug!(job, name, queue, attempt, ?took, "job succeeded");
            }
            JobOutcome::Succeeded => {
                tracing::info!(job, name, queue, attempt, ?took, "job succeeded");
            }
            JobOutcome::Snoozed(delay) => {
                tracing::debug!(job, name, queue, attempt, ?took, ?delay, "job snoozed");
            }
            JobOutcome::Discarded => {
                tracing::debug!(job, name, queue, attempt, ?took, reason, "job discarded");
            }
            JobOutcome::Dead(_) => {
                tracing::debug!(
                    job, name, queue, attempt, ?took, error = reason, %outcome, "job failed"
                );
            }
            _ if self.cx.take_failure_log() => {
                tracing::warn!(
                    job, name, queue, attempt, ?took, error = reason, %outcome, "job failed"
                );
            }
            _ => tracing::debug!(
                job,
                name,
                queue,
                attempt,
                ?took,
                error = reason,
                "job failed"
            ),
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        if self.is_told {
            return;
        }

        let (job, name, queue, attempt) = self.subject();
        let took = self.started.elapsed();
        if std::thread::panicking() {
            tracing::warn!(job, name, queue, attempt, ?took, "job panicked");
        } else {
            // The run timed out, or the worker was stopped.
            tracing::warn!(job, name, queue, attempt, ?took, "job dropped");
        }
    }
}
