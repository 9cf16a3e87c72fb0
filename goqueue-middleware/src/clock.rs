//! The clock of the layers that snooze jobs until a certain time.

use std::{sync::LazyLock, time::UNIX_EPOCH};

use goqueue_core::JobContext;
use tokio::time::Instant;

/// Returns the time of a monotonic clock, which follows the simulated time in a `TestQueue`.
/// Compare it only with other results of this function.
pub(crate) fn now(job: &JobContext) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    match job.queue_handle().driver().test_time() {
        Some(time) => *ORIGIN + time.duration_since(UNIX_EPOCH).unwrap_or_default(),
        None => Instant::now(),
    }
}
