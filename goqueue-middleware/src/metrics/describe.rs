//! The descriptions and units of the metrics.

use goqueue_core::telemetry::metric;
use metrics::{Unit, describe_counter, describe_gauge, describe_histogram};

/// Registers descriptions and units of all metrics, for exporters that use them. Call it once,
/// after installing the recorder.
pub fn describe() {
    describe_counter!(metric::ENQUEUED, "Jobs enqueued");
    describe_counter!(
        metric::DUPLICATES,
        "Jobs not enqueued because their unique key was taken"
    );
    describe_counter!(metric::ENQUEUE_ERRORS, "Jobs that failed to be enqueued");

    describe_counter!(
        metric::BATCHES_ENDED,
        "Batches and workflows ended, by outcome"
    );
    describe_histogram!(
        metric::BATCH_DURATION,
        Unit::Seconds,
        "Time from creating a batch or workflow to its end"
    );

    describe_counter!(metric::STARTED, "Runs started");
    describe_counter!(metric::FINISHED, "Runs ended, by outcome");
    describe_histogram!(metric::DURATION, Unit::Seconds, "Duration of runs");
    describe_histogram!(
        metric::WAIT,
        Unit::Seconds,
        "Time from enqueueing a job to the start of its run"
    );
    describe_histogram!(metric::ATTEMPTS, "Deliveries of a job until it ended");
    describe_gauge!(metric::IN_FLIGHT, "Jobs running");

    describe_gauge!(metric::DEPTH, "Jobs in a queue, by state");
    describe_gauge!(
        metric::ESTIMATED,
        "Whether the number of jobs in a state is an estimate"
    );
    describe_gauge!(
        metric::OLDEST_AGE,
        Unit::Seconds,
        "How long the oldest ready job has been due"
    );
    describe_gauge!(metric::RETRYING, "Jobs that wait for a retry");
    describe_gauge!(
        metric::RETRYING_AGE,
        Unit::Seconds,
        "How long ago the oldest job that waits for a retry was enqueued"
    );
    describe_gauge!(metric::PAUSED, "Whether a queue is paused, 0 or 1");

    describe_gauge!(
        metric::OVERDUE,
        Unit::Seconds,
        "How long a schedule has been due"
    );
    describe_counter!(metric::SKIPPED, "Times at which a schedule did not run");

    describe_gauge!(
        metric::PROBLEMS,
        "Problems that need an operator, by kind and queue"
    );
    describe_counter!(metric::SAMPLE_ERRORS, "Failed samplings of the queues");

    describe_gauge!(
        metric::SATURATION,
        "Share of the time in which the worker was at capacity, 0 to 1"
    );
    describe_gauge!(
        metric::RESERVE_LATENCY,
        Unit::Seconds,
        "Time to reserve jobs from the backend, as a moving average"
    );
    describe_gauge!(
        metric::SETTLE_LATENCY,
        Unit::Seconds,
        "Time to settle jobs in the backend, as a moving average"
    );
}
