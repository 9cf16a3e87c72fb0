//! The timeout layer and its limits.

use std::{collections::HashMap, sync::Arc, time::Duration};

use goqueue_core::JobContext;

/// Cancels runs that take too long. They fail with the error [`TimedOut`](super::TimedOut).
///
/// The timeouts of jobs and workers cover the whole stack and need no layer. This one covers only
/// the inner layers and the handler, for example without the time that a job waits for a
/// concurrency limit. Add it inside of layers that make jobs wait, and outside of
/// [`CatchPanicLayer`](crate::catch_panic::CatchPanicLayer).
#[derive(Clone, Debug)]
pub struct TimeoutLayer {
    limit: Duration,
    of_job: Arc<HashMap<String, Duration>>,
}

impl TimeoutLayer {
    /// Creates a layer with this limit per run.
    #[must_use]
    pub fn new(limit: Duration) -> Self {
        Self {
            limit,
            of_job: Arc::default(),
        }
    }

    /// Sets another limit for the job type with this name, including its aliases.
    #[must_use]
    pub fn for_job(mut self, name: impl Into<String>, limit: Duration) -> Self {
        Arc::make_mut(&mut self.of_job).insert(name.into(), limit);
        self
    }

    pub(super) fn limit_of(&self, job: &JobContext) -> Duration {
        let own = self.of_job.get(job.name());
        let own = own.or_else(|| self.of_job.get(job.present_name()));
        own.copied().unwrap_or(self.limit)
    }
}
