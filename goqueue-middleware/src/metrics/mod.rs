//! Counters, gauges and histograms through the `metrics` facade. Needs the Cargo feature `metrics`.
//!
//! They work with any recorder, such as that of `metrics-exporter-prometheus`. Install it before
//! the worker runs. The names are constants of [`goqueue_core::telemetry::metric`]; durations are
//! in seconds.
//!
//! ```
//! # use {goqueue_core::{Queue, Worker}, goqueue_middleware::metrics::with_metrics};
//! # fn example(queue: &Queue) {
//! let builder = with_metrics(Worker::builder(queue));
//! # }
//! ```
//!
//! Guide: `docs/src/metrics.md`.
//!
//! | name | kind | labels | from |
//! | --- | --- | --- | --- |
//! | `goqueue_jobs_enqueued_total` | counter | `queue`, `name` | [`MetricsHook`] |
//! | `goqueue_jobs_duplicate_total` | counter | `queue`, `name` | [`MetricsHook`] |
//! | `goqueue_enqueue_errors_total` | counter | `queue`, `name` | [`MetricsHook`] |
//! | `goqueue_batches_ended_total` | counter | `kind`, `outcome` | [`MetricsHook`] |
//! | `goqueue_batch_duration_seconds` | histogram | `kind`, `outcome` | [`MetricsHook`] |
//! | `goqueue_jobs_started_total` | counter | `queue`, `name` | [`MetricsLayer`] |
//! | `goqueue_jobs_in_flight` | gauge | `queue`, `name` | [`MetricsLayer`] |
//! | `goqueue_jobs_finished_total` | counter | `queue`, `name`, `outcome` | [`record`] |
//! | `goqueue_job_duration_seconds` | histogram | `queue`, `name` | [`record`] |
//! | `goqueue_job_wait_seconds` | histogram | `queue`, `name` | [`record`] |
//! | `goqueue_job_attempts` | histogram | `queue`, `name` | [`record`] |
//! | `goqueue_queue_depth` | gauge | `queue`, `state` | [`Sampler`] |
//! | `goqueue_queue_estimated` | gauge | `queue`, `state` | [`Sampler`] |
//! | `goqueue_queue_oldest_age_seconds` | gauge | `queue` | [`Sampler`] |
//! | `goqueue_queue_retrying` | gauge | `queue` | [`Sampler`] |
//! | `goqueue_queue_retrying_age_seconds` | gauge | `queue` | [`Sampler`] |
//! | `goqueue_queue_paused` | gauge | `queue` | [`Sampler`] |
//! | `goqueue_schedule_overdue_seconds` | gauge | `schedule` | [`Sampler`] |
//! | `goqueue_schedule_skipped_total` | counter | `schedule` | [`Sampler`] |
//! | `goqueue_queue_sample_errors_total` | counter | | [`Sampler`] |
//! | `goqueue_worker_saturation` | gauge | | [`Sampler::worker`] |
//! | `goqueue_worker_reserve_seconds` | gauge | | [`Sampler::worker`] |
//! | `goqueue_worker_settle_seconds` | gauge | | [`Sampler::worker`] |
//!
//! The name of a run is `unknown` if the worker has no handler for it or cannot decode the job, so
//! there are no more names than job types.
//!
//! The result of a run is counted once the backend has confirmed it. That is after the layers have
//! ended, so it needs a callback as well: [`with_metrics`] adds both.

mod describe;
mod hook;
mod layer;
mod record;
mod sampler;
mod zeros;

use std::future::Future;

use goqueue_core::{
    JobResult, WorkerBuilder,
    middleware::JobRequest,
    telemetry::metric::{IN_FLIGHT, NAME_LABEL, QUEUE_LABEL, STARTED},
};
use metrics::{Gauge, counter, gauge};

pub use describe::describe;
pub use hook::MetricsHook;
pub use layer::MetricsLayer;
pub use record::record;
pub use sampler::Sampler;

use crate::service::{Answer, answer, service};

/// Records metrics of every run: adds [`MetricsLayer`], and [`record`] as a callback.
#[must_use = "a worker is made by `build`"]
pub fn with_metrics(builder: WorkerBuilder) -> WorkerBuilder {
    builder.layer(MetricsLayer::new()).on_job_complete(record)
}

service!(MetricsLayer makes Metrics);

impl MetricsLayer {
    fn around<F>(&self, request: JobRequest, run: impl FnOnce(JobRequest) -> F) -> Answer
    where
        F: Future<Output = JobResult> + Send + 'static,
    {
        let labels = labels(request.queue(), request.name());
        zeros::of_runs(&labels);
        counter!(STARTED, &labels).increment(1);
        let running = InFlight::start(gauge!(IN_FLIGHT, &labels));

        let work = run(request);
        answer(async move {
            let _running = running;
            work.await
        })
    }
}

/// The labels of most metrics.
type Labels = [(&'static str, String); 2];

fn labels(queue: &str, name: &str) -> Labels {
    [
        (QUEUE_LABEL, queue.to_owned()),
        (NAME_LABEL, name.to_owned()),
    ]
}

/// Counts a run as in flight until it is dropped.
struct InFlight(Gauge);

impl InFlight {
    fn start(gauge: Gauge) -> Self {
        gauge.increment(1.0);
        Self(gauge)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}
