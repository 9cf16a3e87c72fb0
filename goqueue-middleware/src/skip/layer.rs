//! The layer that skips jobs, and its condition.

use std::{fmt, sync::Arc};

use goqueue_core::{JobError, middleware::JobRequest};

/// Skips jobs that match a condition: jobs of a former tenant, of a disabled feature, or during a
/// maintenance window.
///
/// Add it outside of the layers that limit, so that skipped jobs do not count there, and inside of
/// those that observe.
///
/// ```
/// use std::time::Duration;
/// use goqueue_core::JobError;
/// use goqueue_middleware::SkipLayer;
///
/// let left = SkipLayer::when(
///     |job| job.headers().get("tenant").is_some_and(|tenant| tenant == "acme"),
///     "the tenant has left",
/// );
/// let paused = SkipLayer::new(|job| {
///     (job.queue() == "reports").then(|| JobError::snooze(Duration::from_secs(60)))
/// });
/// # let _ = (left, paused);
/// ```
#[derive(Clone)]
pub struct SkipLayer(Arc<AnswerOf>);

type AnswerOf = dyn Fn(&JobRequest) -> Option<JobError> + Send + Sync;

impl SkipLayer {
    /// Calls `answer` before each run. If it returns an error, that is the result of the job; on
    /// `None` the job runs.
    ///
    /// The function must be fast, since it blocks the other jobs of the worker.
    #[must_use]
    pub fn new(answer: impl Fn(&JobRequest) -> Option<JobError> + Send + Sync + 'static) -> Self {
        Self(Arc::new(answer))
    }

    /// Discards jobs for which `condition` returns true, and logs the reason with each.
    #[must_use]
    pub fn when(
        condition: impl Fn(&JobRequest) -> bool + Send + Sync + 'static,
        reason: impl Into<String>,
    ) -> Self {
        let reason = reason.into();
        Self::new(move |request| condition(request).then(|| JobError::discard(&*reason)))
    }

    pub(super) fn instead_of(&self, request: &JobRequest) -> Option<JobError> {
        (self.0)(request)
    }
}

impl fmt::Debug for SkipLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SkipLayer").finish_non_exhaustive()
    }
}
