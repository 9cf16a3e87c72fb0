//! Starts counters at zero.
//!
//! Prometheus computes `increase` and `rate` from two samples. If a series only appeared with its
//! first errors, an alert would miss these errors.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use goqueue_core::{
    JobOutcome,
    batch::BatchState,
    dead_letter::DeadReason,
    telemetry::metric::{
        BATCHES_ENDED, DUPLICATES, ENQUEUE_ERRORS, ENQUEUED, FINISHED, KIND_LABEL, OUTCOME_LABEL,
    },
};
use metrics::counter;

use super::Labels;

thread_local! {
    /// The hashes of the counters and labels that this thread has started, so that a job takes no
    /// lock for that.
    static STARTED: RefCell<BTreeSet<u64>> = const { RefCell::new(BTreeSet::new()) };
}

fn is_new(counter: &str, labels: &Labels) -> bool {
    let mut hasher = DefaultHasher::new();
    (counter, labels).hash(&mut hasher);
    STARTED.with_borrow_mut(|started| started.insert(hasher.finish()))
}

/// Starts the counters of all outcomes of a run.
pub(super) fn of_runs(labels: &Labels) {
    if !is_new(FINISHED, labels) {
        return;
    }

    for outcome in [
        JobOutcome::Succeeded,
        JobOutcome::Retried(Duration::ZERO),
        JobOutcome::Snoozed(Duration::ZERO),
        JobOutcome::Discarded,
        JobOutcome::Cancelled,
        JobOutcome::Dead(DeadReason::Permanent),
        JobOutcome::Released,
        JobOutcome::LeaseLost,
    ] {
        let [queue, name] = labels.clone();
        let labels = [queue, name, (OUTCOME_LABEL, outcome.as_str().into())];
        counter!(FINISHED, &labels).increment(0);
    }

    of_batches();
}

/// Starts the counters of all results of enqueueing.
pub(super) fn of_enqueues(labels: &Labels) {
    if is_new(ENQUEUED, labels) {
        for name in [ENQUEUED, DUPLICATES, ENQUEUE_ERRORS] {
            counter!(name, labels).increment(0);
        }
        of_batches();
    }
}

fn of_batches() {
    use BatchState::{Cancelled, Expired, Failed, Succeeded};

    for kind in ["batch", "workflow"] {
        for state in [Succeeded, Failed, Cancelled, Expired] {
            let labels = [(KIND_LABEL, kind), (OUTCOME_LABEL, state.as_str())];
            counter!(BATCHES_ENDED, &labels).increment(0);
        }
    }
}
