//! The rate limit's layer and its settings.

use std::time::Duration;

use tokio::time::Instant;

use super::window::Window;
use crate::key::{ByKey, Key, countable, keyed};

/// The longest snooze at the start of a backlog. It grows to an hour while the backlog lasts. A job
/// that must wait longer is snoozed again.
pub const MAX_SNOOZE: Duration = Duration::from_secs(600);

/// Limits how many jobs of a key start per period, for example the requests that an API allows per
/// customer. Jobs over the limit are snoozed, so they occupy no worker slot and use no attempt.
///
/// By default the key is the job name. Only the jobs of this worker are counted; a
/// [`Limit`](goqueue_core::limit::Limit) counts the jobs of all workers. The order of snoozed jobs
/// is not defined.
///
/// With the rate limit of the `tower` crate, in contrast, waiting jobs occupy worker slots.
///
/// Add it inside of all other layers that may keep a job from running, so that only jobs that run
/// are counted, and outside of [`TimeoutLayer`](crate::timeout::TimeoutLayer).
///
/// ```
/// use std::time::Duration;
/// use goqueue_middleware::RateLimitLayer;
///
/// let layer = RateLimitLayer::new(10, Duration::from_secs(1))
///     .by(|job| job.headers().get("customer").cloned());
/// # let _ = layer;
/// ```
#[derive(Clone, Debug)]
pub struct RateLimitLayer {
    most: usize,
    per: Duration,
    pub(super) key: Key,
    windows: ByKey<Window>,
}

keyed!(RateLimitLayer);

impl RateLimitLayer {
    /// Creates a layer that starts up to `most` jobs of a key (at least one) within any period of
    /// length `per` (at most a year).
    #[must_use]
    pub fn new(most: usize, per: Duration) -> Self {
        Self {
            most: most.max(1),
            per: countable(per),
            key: Key::Name,
            windows: ByKey::default(),
        }
    }

    /// Records the start of a job, or returns how long to snooze it.
    pub(super) fn take(&self, key: &str, now: Instant) -> Result<(), Duration> {
        let mut windows = self.windows.lock();
        let window = windows.entry(key, |window| window.is_over(now, self.per));
        window.or_default().take(now, self.most, self.per)
    }
}
