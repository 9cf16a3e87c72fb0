//! Sets the expiry time of jobs when they are enqueued.

use std::time::{Duration, SystemTime};

use goqueue_core::{
    BoxError, EnqueueHook,
    queue::{Enqueue, EnqueueAll, IncomingJob},
};

/// The header with the latest time at which a job may start, in whole milliseconds since the Unix
/// epoch.
pub const EXPIRES_AT: &str = "goqueue-expires-at";

/// Sets an expiry time on jobs before they are enqueued.
///
/// A job that has not started by then, by the worker's clock, is logged and discarded. A failed job
/// is retried only until then. A job that runs is not stopped, and one that has begun a wait goes on.
/// Enqueueing fails if a delayed job would expire before it is due.
///
/// ```
/// # use std::time::Duration;
/// # use goqueue_core::{Error, Job, Queue};
/// use goqueue_middleware::ExpireExt as _;
///
/// # async fn example(queue: Queue, code: impl Job) -> Result<(), Error> {
/// queue.enqueue(code).expires_in(Duration::from_secs(300)).await?;
/// # Ok(()) }
/// ```
pub trait ExpireExt: Sized {
    /// Expires the job at this time, by the worker's clock. A time before 1970 becomes 1970.
    #[must_use]
    fn expires_at(self, time: impl Into<SystemTime>) -> Self;

    /// Expires the job this long from now, including its delay. Compares the clocks of enqueuer and
    /// worker.
    #[must_use]
    fn expires_in(self, time: Duration) -> Self {
        self.expires_at(after(goqueue_core::system::now(), time))
    }
}

impl ExpireExt for Enqueue {
    fn expires_at(self, time: impl Into<SystemTime>) -> Self {
        self.header(EXPIRES_AT, written(time.into()))
    }

    fn expires_in(self, time: Duration) -> Self {
        let end = after(self.time_of_queue(), time);
        self.expires_at(end)
    }
}

impl ExpireExt for EnqueueAll {
    fn expires_at(self, time: impl Into<SystemTime>) -> Self {
        self.header(EXPIRES_AT, written(time.into()))
    }

    fn expires_in(self, time: Duration) -> Self {
        let end = after(self.time_of_queue(), time);
        self.expires_at(end)
    }
}

/// Sets an expiry time on every job that has none.
#[derive(Clone, Copy, Debug)]
pub struct ExpiryHook {
    after_due: Duration,
}

impl ExpiryHook {
    /// Creates a hook that expires jobs this long after they are first due. For a callback or a job
    /// of a workflow, that is when the jobs before it have ended and its own delay is over. The
    /// members of a batch from `into_job` are due when it is unpacked, and the job of a schedule
    /// when it is enqueued.
    #[must_use]
    pub fn new(after_due: Duration) -> Self {
        Self { after_due }
    }
}

impl EnqueueHook for ExpiryHook {
    fn before(&self, job: &mut IncomingJob) -> Result<(), BoxError> {
        if !job.headers().contains_key(EXPIRES_AT) {
            let time = after(
                job.enqueued_at(),
                job.delay().saturating_add(self.after_due),
            );
            job.headers_mut().insert(EXPIRES_AT.into(), written(time));
            job.mark_expiry_as_relative();
        }

        Ok(())
    }
}

/// Returns the time that is this long from now, at most `MAX_MILLIS`.
fn after(now: SystemTime, time: Duration) -> SystemTime {
    let farthest = Duration::from_millis(MAX_MILLIS);
    now.checked_add(time.min(farthest)).unwrap_or(now)
}

/// The largest integer that JSON numbers hold exactly: in milliseconds, the year 287396.
const MAX_MILLIS: u64 = (1 << 53) - 1;

fn written(time: SystemTime) -> String {
    let since = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    since.as_millis().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_in_milliseconds() {
        let time = SystemTime::UNIX_EPOCH + Duration::from_micros(1_500_999);
        assert_eq!(written(time), "1500");

        let before = SystemTime::UNIX_EPOCH - Duration::from_secs(5);
        assert_eq!(written(before), "0");

        let forever: u128 = written(after(time, Duration::MAX)).parse().unwrap();
        assert!(forever > u128::from(MAX_MILLIS));
    }
}
