//! Remembers the error that makes a job a dead letter. If the worker crashes before it has settled
//! the job, the next run returns the same error, and does not act as a retry of the dead letter.

use crate::{
    context::JobContext,
    job::{JobError, JobErrorKind},
    step::history::Death,
    worker::shortened,
};

impl Death {
    /// Describes a run that makes its job a dead letter with this error. Returns `None` if the run
    /// was told to stop, since that may have caused the error.
    pub(super) fn of(cx: &JobContext, error: &JobError) -> Option<Self> {
        let job = cx.running();
        job.interruption().is_none().then(|| Self {
            attempt: job.attempt(),
            run: job.run_number(),
            error: shortened(error.message().into()),
            is_permanent: !matches!(error.kind(), JobErrorKind::Retry | JobErrorKind::RetryIn(_)),
            given_up: None,
        })
    }

    /// Returns the stored error if the job only runs again because its worker was lost.
    pub(super) fn error_after_crash(&self, cx: &JobContext) -> Option<JobError> {
        let job = cx.running();
        // A layer may have turned the error into a retry, which has the next run number and must go
        // on. On SQS a crash raises that number too, so there the job dies in both cases.
        let counts_losses = cx.queue_handle().capabilities().lost_deliveries;
        let is_same_run = job.run_number() == self.run || !counts_losses;
        let kind = if self.is_permanent || !cx.is_last_attempt() {
            JobErrorKind::Permanent
        } else {
            JobErrorKind::Retry
        };

        (is_same_run && job.attempt() > self.attempt)
            .then(|| JobError::restored(kind, self.error.clone()))
    }
}
