//! Derives the outcome of a run from its result, for logs and spans.

use std::time::Duration;

use goqueue_core::{JobErrorKind, JobOutcome, JobResult, dead_letter::DeadReason};

/// Returns the outcome of a run, as far as its result alone determines it.
pub(crate) fn outcome_of(answer: &JobResult, is_last_attempt: bool) -> JobOutcome {
    let Err(error) = answer else {
        return JobOutcome::Succeeded;
    };

    match error.kind() {
        JobErrorKind::Snooze(delay) => JobOutcome::Snoozed(delay),
        JobErrorKind::Discard => JobOutcome::Discarded,
        JobErrorKind::Permanent => JobOutcome::Dead(DeadReason::Permanent),
        JobErrorKind::Undecodable => JobOutcome::Dead(DeadReason::Undecodable),
        _ if is_last_attempt => JobOutcome::Dead(DeadReason::Exhausted),
        JobErrorKind::RetryIn(delay) => JobOutcome::Retried(delay),
        // The delay depends on the worker's policy; the label does not need it.
        _ => JobOutcome::Retried(Duration::ZERO),
    }
}
