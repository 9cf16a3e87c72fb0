//! Tells a handler that it should stop, and why.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::time::timeout;

use crate::{
    context::{Attachment, Interruption, JobContext, RunningJob},
    worker::{CANCEL_GRACE, Shared},
};

/// Why a handler should stop. See [`JobContext::stopping`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The worker is shutting down, and drops the handler when the grace period is over. If the
    /// handler returns an ordinary error, the job goes back to its queue and spends no attempt.
    Shutdown,
    /// The job was cancelled, and will not run again.
    Cancelled,
    /// The run has reached its timeout, or has been silent for too long. It counts as a failure,
    /// whatever the handler returns. A [thread](JobContext::blocking) also gets this reason if its
    /// handler has ended without waiting for it.
    TimedOut,
    /// The worker could not renew the lease of the job, or its place in a limit. Another worker may
    /// be running it already. Also if the worker releases it to
    /// [run another job alone](crate::WorkerBuilder::max_lost_workers).
    LeaseLost,
    /// An operator has [stopped this run](crate::JobRef::stop_run). Unless the handler still
    /// succeeds, the run counts as a failure.
    Stopped,
}

/// Attached to a run when its handler first asks whether it should stop, or when it times out.
#[derive(Debug, Default)]
struct StopNotice {
    has_timed_out: AtomicBool,
    /// Set when `stop_reason` reports a shutdown during the grace period. The error of a handler
    /// that has never asked is a real failure, even during a shutdown.
    knows_of_shutdown: AtomicBool,
}

impl Attachment for StopNotice {}

impl JobContext {
    /// Waits until this run should stop, and returns the reason.
    ///
    /// Unlike [`cancelled`](Self::cancelled), it resolves as soon as a shutdown begins, so the
    /// handler has the whole grace period to save its work. After any other reason, the handler is
    /// dropped within [`CANCEL_GRACE`].
    ///
    /// Return an error if the work is unfinished, since `Ok(())` ends the job.
    ///
    /// ```
    /// # use goqueue_core::{JobContext, JobResult, StopReason};
    /// # async fn import() -> JobResult { Ok(()) }
    /// # async fn save_position() -> JobResult { Ok(()) }
    /// # async fn example(cx: JobContext) -> JobResult {
    /// let reason = tokio::select! {
    ///     result = import() => return result,
    ///     reason = cx.stopping() => reason,
    /// };
    /// if reason == StopReason::Shutdown {
    ///     save_position().await?;
    /// }
    /// Err("the import was stopped".into())
    /// # }
    /// ```
    #[doc(alias("interrupted", "soft_time_limit"))]
    pub async fn stopping(&self) -> StopReason {
        let shutdown = Shared::of(self)
            .map(|worker| worker.stop.clone())
            .unwrap_or_default();

        loop {
            if let Some(reason) = self.stop_reason() {
                return reason;
            }

            tokio::select! {
                biased;
                () = self.cancelled() => {}
                () = shutdown.cancelled() => {}
            }
        }
    }

    /// Returns why this run should stop, or `None` if it may go on. This is
    /// [`stopping`](Self::stopping) for loops and for blocking code.
    #[must_use]
    pub fn stop_reason(&self) -> Option<StopReason> {
        let notice = self.stop_notice();

        // The order of the arms matters. A run that has timed out fails even in the grace period of
        // a shutdown, so `TimedOut` comes before that `Shutdown`, which promises a free retry.
        match self.running().interruption() {
            Some(Interruption::LeaseLost | Interruption::Revoked) => Some(StopReason::LeaseLost),
            Some(Interruption::Cancelled) => Some(StopReason::Cancelled),
            Some(Interruption::Shutdown | Interruption::Uncalled) => Some(StopReason::Shutdown),
            None if self.running().is_run_stopped() => Some(StopReason::Stopped),
            None if has_timed_out(self.running()) => Some(StopReason::TimedOut),
            None if Shared::of(self).is_none_or(|worker| worker.stop.is_cancelled()) => {
                notice.knows_of_shutdown.store(true, Ordering::Release);
                Some(StopReason::Shutdown)
            }
            // The handler has ended, so the caller is a thread whose result nobody waits for.
            None if self.running().has_abandoned_threads() => Some(StopReason::TimedOut),
            None => None,
        }
    }

    /// Ends a handler that has reached its timeout. A handler that has called `stopping` or
    /// `stop_reason` first gets time to react. Public for `TimeoutLayer`; not part of the API.
    #[doc(hidden)]
    pub async fn time_out(&self, handler: impl Future) {
        // Read before `stop_notice`, which attaches the notice. A handler that has never asked
        // would not react, and would only keep its slot for longer.
        let has_asked = self.running().attachments.get::<StopNotice>().is_some();
        self.stop_notice()
            .has_timed_out
            .store(true, Ordering::Release);

        // The tasks that the handler has spawned would otherwise run beside the retry.
        self.running().handler_token().cancel();
        if has_asked {
            let _ = timeout(CANCEL_GRACE, handler).await;
        }
    }

    fn stop_notice(&self) -> &StopNotice {
        self.running().attachments.get_or_default()
    }
}

/// Returns whether the handler was told of a shutdown, so that its error most likely only reports
/// that it has stopped. A timeout that comes afterwards is still a failure.
pub(super) fn has_yielded_to_shutdown(job: &RunningJob) -> bool {
    job.attachments.get::<StopNotice>().is_some_and(|notice| {
        notice.knows_of_shutdown.load(Ordering::Acquire) && !has_timed_out(job)
    })
}

pub(super) fn has_timed_out(job: &RunningJob) -> bool {
    let notice = job.attachments.get::<StopNotice>();
    notice.is_some_and(|notice| notice.has_timed_out.load(Ordering::Acquire))
}

/// Returns whether the handler may have learned that it should stop.
pub(crate) fn knows_of_stop(job: &RunningJob) -> bool {
    job.interruption().is_some()
        || job.is_run_stopped()
        || has_yielded_to_shutdown(job)
        || has_timed_out(job)
}
