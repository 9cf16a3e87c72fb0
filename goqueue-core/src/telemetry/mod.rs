//! Monitoring: the outcome and duration of each run, and the names of goqueue's spans, log targets
//! and metrics.
//!
//! A worker passes [`JobMetrics`] to your callback after each run:
//!
//! ```
//! # use goqueue_core::{Queue, Result, Worker};
//! # fn example(queue: Queue) -> Result<()> {
//! let worker = Worker::builder(&queue)
//!     .on_job_complete(|run| println!("job {}: {} after {:?}", run.id, run.outcome.as_str(), run.duration))
//!     .build()?;
//! # Ok(()) }
//! ```
//!
//! Guides: `docs/src/metrics.md`, and `docs/src/middleware.md` for traces.

mod job_metrics;
mod mistakes;

pub use job_metrics::{JobMetrics, JobOutcome};
pub(crate) use mistakes::{warn_if_misspelt, warn_once};

/// Names of tracing spans.
pub mod span {
    /// One run of a job.
    pub const JOB: &str = "goqueue.job";
    /// Enqueuing one job.
    pub const ENQUEUE: &str = "goqueue.enqueue";
    /// Creating a batch. The parent of the spans of its jobs.
    pub const BATCH: &str = "goqueue.batch";
    /// Creating a workflow. The parent of the spans of its jobs.
    pub const WORKFLOW: &str = "goqueue.workflow";
}

/// Names of tracing fields. They follow the OpenTelemetry semantic conventions for messaging where
/// possible.
pub mod field {
    /// The job's id.
    pub const ID: &str = "messaging.message.id";
    /// The queue.
    pub const QUEUE: &str = "messaging.destination.name";
    /// The backend.
    pub const SYSTEM: &str = "messaging.system";
    /// The operation: `enqueue` or `process`.
    pub const OPERATION: &str = "messaging.operation.name";
    /// The operation type of the semantic conventions: `create` or `process`.
    pub const OPERATION_TYPE: &str = "messaging.operation.type";
    /// The job type's name.
    pub const NAME: &str = "job.name";
    /// The number of the delivery, starting at 1.
    pub const ATTEMPT: &str = "job.attempt";
    /// The outcome of the run: a label of [`JobOutcome`](super::JobOutcome), [`PANICKED`] or
    /// [`DROPPED`].
    pub const OUTCOME: &str = "job.outcome";
    /// The error of the handler.
    pub const ERROR: &str = "error";
    /// The kind of error, in a few words.
    pub const ERROR_TYPE: &str = "error.type";

    /// The outcome of a run that panicked.
    pub const PANICKED: &str = "panicked";
    /// The outcome of a run that timed out or was cancelled.
    pub const DROPPED: &str = "dropped";
}

/// Names of metrics. Durations are in seconds.
pub mod metric {
    /// Counter: jobs stored, by queue and name.
    pub const ENQUEUED: &str = "goqueue_jobs_enqueued_total";
    /// Counter: jobs not stored because their unique key was taken, by queue and name.
    pub const DUPLICATES: &str = "goqueue_jobs_duplicate_total";
    /// Counter: jobs that could not be stored, or may not have been stored, by queue and name.
    pub const ENQUEUE_ERRORS: &str = "goqueue_enqueue_errors_total";
    /// Counter: runs started, by queue and name.
    pub const STARTED: &str = "goqueue_jobs_started_total";
    /// Counter: runs ended, by queue, name and outcome.
    pub const FINISHED: &str = "goqueue_jobs_finished_total";
    /// Histogram: how long a run took, by queue and name.
    pub const DURATION: &str = "goqueue_job_duration_seconds";
    /// Histogram: time from enqueuing to the start of the run, by queue and name.
    pub const WAIT: &str = "goqueue_job_wait_seconds";
    /// Histogram: deliveries of a finished job, by queue and name.
    pub const ATTEMPTS: &str = "goqueue_job_attempts";
    /// Gauge: jobs running, by queue and name.
    pub const IN_FLIGHT: &str = "goqueue_jobs_in_flight";
    /// Gauge: jobs in a queue, by queue and state.
    pub const DEPTH: &str = "goqueue_queue_depth";
    /// Gauge: whether [`DEPTH`] is an estimate, 0 or 1, by queue and state.
    pub const ESTIMATED: &str = "goqueue_queue_estimated";
    /// Gauge: how long the oldest ready job has been due, by queue.
    pub const OLDEST_AGE: &str = "goqueue_queue_oldest_age_seconds";
    /// Gauge: the number of jobs that wait for a retry, by queue.
    pub const RETRYING: &str = "goqueue_queue_retrying";
    /// Gauge: how long ago the oldest job that waits for a retry was enqueued, by queue.
    pub const RETRYING_AGE: &str = "goqueue_queue_retrying_age_seconds";
    /// Gauge: whether a queue is paused, 0 or 1, by queue.
    pub const PAUSED: &str = "goqueue_queue_paused";
    /// Gauge: how long a schedule has been due, by schedule. It grows if no worker runs it.
    pub const OVERDUE: &str = "goqueue_schedule_overdue_seconds";
    /// Counter: times at which a schedule did not run, by schedule.
    pub const SKIPPED: &str = "goqueue_schedule_skipped_total";
    /// Gauge: the number of problems that need an operator, by kind and queue.
    pub const PROBLEMS: &str = "goqueue_problems";
    /// Counter: failed attempts to sample queues.
    pub const SAMPLE_ERRORS: &str = "goqueue_queue_sample_errors_total";
    /// Gauge: the share of time in which a worker was fully loaded, 0 to 1.
    pub const SATURATION: &str = "goqueue_worker_saturation";
    /// Gauge: latency of reserving jobs, as a moving average.
    pub const RESERVE_LATENCY: &str = "goqueue_worker_reserve_seconds";
    /// Gauge: latency of settling jobs, as a moving average.
    pub const SETTLE_LATENCY: &str = "goqueue_worker_settle_seconds";
    /// Counter: batches and workflows that have ended, by kind and outcome.
    pub const BATCHES_ENDED: &str = "goqueue_batches_ended_total";
    /// Histogram: time from the creation of a batch or workflow to its end, by kind and outcome.
    pub const BATCH_DURATION: &str = "goqueue_batch_duration_seconds";

    /// Label: `batch` or `workflow`.
    pub const KIND_LABEL: &str = "kind";
    /// Label: the queue.
    pub const QUEUE_LABEL: &str = "queue";
    /// Label: the name of the schedule.
    pub const SCHEDULE_LABEL: &str = "schedule";
    /// Label: the name of the job type; [`UNKNOWN`] if the worker has no handler for it, or the
    /// stored bytes could not be deserialized.
    pub const NAME_LABEL: &str = "name";
    /// The name label of runs whose job type is unknown to the worker.
    pub const UNKNOWN: &str = "unknown";
    /// Label: the outcome, as returned by [`JobOutcome::as_str`](super::JobOutcome::as_str).
    pub const OUTCOME_LABEL: &str = "outcome";
    /// Label: `ready`, `scheduled`, `running` or `dead`.
    pub const STATE_LABEL: &str = "state";
}
