//! The concurrency limit's layer and its settings.

use std::{sync::Arc, time::Duration};

use goqueue_core::middleware::JobRequest;
use tokio::time::Instant;

use super::line::{Line, Patience};
use crate::key::{ByKey, Key, countable, keyed};

/// The longest time that a job waits in the worker for a free slot.
const SOON: Duration = Duration::from_millis(100);

/// Limits how many jobs of a key run at once: one per customer, or three per printer. A job that is
/// expected to start within 100 ms, or within the shortest delay that the backend supports, waits
/// in the worker, for at most a tenth of its timeout. The others are snoozed, so they occupy no
/// worker slot and use no attempt.
///
/// By default the key is the job name. Only the jobs of this worker are counted; a
/// [`Limit`](goqueue_core::limit::Limit) counts the jobs of all workers. To run the jobs of a key
/// one at a time and in order across all workers, enqueue them with an ordering key.
///
/// Add it outside of [`RateLimitLayer`](crate::rate_limit::RateLimitLayer) and
/// [`TimeoutLayer`](crate::timeout::TimeoutLayer).
///
/// ```
/// use goqueue_middleware::ConcurrencyLimitLayer;
///
/// let layer = ConcurrencyLimitLayer::new(1).by(|job| job.headers().get("customer").cloned());
/// # let _ = layer;
/// ```
#[derive(Clone, Debug)]
pub struct ConcurrencyLimitLayer {
    most: usize,
    snooze: Option<Duration>,
    pub(super) key: Key,
    lines: ByKey<Arc<Line>>,
}

keyed!(ConcurrencyLimitLayer);

impl ConcurrencyLimitLayer {
    /// Creates a layer that runs up to `most` jobs of a key at once (at least one).
    #[must_use]
    pub fn new(most: usize) -> Self {
        Self {
            most: most.max(1),
            snooze: None,
            key: Key::Name,
            lines: ByKey::default(),
        }
    }

    /// Sets the longest snooze. A slot that becomes free earlier than expected may stay unused for
    /// that long. By default it is 1 s at first and grows to an hour while a backlog lasts, so that
    /// each job is snoozed a few times.
    ///
    /// So after one unusually long job, a slot may stay unused for several times the length of that
    /// job. A fixed maximum prevents this, at the price of more snoozes.
    #[must_use]
    pub fn snooze_for(mut self, delay: Duration) -> Self {
        self.snooze = Some(countable(delay).max(Duration::from_millis(1)));
        self
    }

    pub(super) fn line_of(&self, key: &str) -> Arc<Line> {
        let now = Instant::now();
        let mut lines = self.lines.lock();
        let line = lines.entry(key, |line| line.is_over(now));
        Arc::clone(line.or_insert_with(|| Arc::new(Line::new(self.most))))
    }

    pub(super) fn patience(&self, request: &JobRequest) -> Patience {
        let backend = request.context().queue_handle().capabilities();
        // The wait counts towards the timeout of the job.
        let timeout = request.context().timeout().unwrap_or(Duration::MAX);

        Patience {
            here: backend.delay.granularity.max(SOON).min(timeout / 10),
            away: self.snooze,
        }
    }
}
