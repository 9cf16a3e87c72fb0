//! The metrics of enqueued jobs and of ended batches.

use goqueue_core::{
    EnqueueHook, Enqueued, Result,
    batch::BatchEnd,
    queue::EnqueuedJob,
    telemetry::metric::{
        BATCH_DURATION, BATCHES_ENDED, DUPLICATES, ENQUEUE_ERRORS, ENQUEUED, KIND_LABEL,
        OUTCOME_LABEL,
    },
};
use metrics::{counter, histogram};

use super::{labels, zeros};

/// Counts the jobs that are enqueued through a queue handle, and the batches and workflows that it
/// ends, for [`Queue::with_hook`](goqueue_core::Queue::with_hook).
///
/// Does not count jobs that were refused before the call of the backend, or that were enqueued in
/// the caller's own transaction.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct MetricsHook {}

impl MetricsHook {
    /// Creates the hook.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

impl EnqueueHook for MetricsHook {
    fn after(&self, job: &EnqueuedJob, answer: &Result<Enqueued>) {
        let counted = match answer {
            Ok(Enqueued::Stored(_)) => ENQUEUED,
            Ok(Enqueued::Duplicate(_)) => DUPLICATES,
            Err(_) => ENQUEUE_ERRORS,
        };

        let labels = labels(job.queue.as_str(), &job.name);
        zeros::of_enqueues(&labels);
        counter!(counted, &labels).increment(1);
    }

    fn batch_ended(&self, end: &BatchEnd) {
        let labels = [(KIND_LABEL, end.kind), (OUTCOME_LABEL, end.state.as_str())];
        counter!(BATCHES_ENDED, &labels).increment(1);
        histogram!(BATCH_DURATION, &labels).record(end.duration);
    }
}
