//! Keeps an expiry relative to the time at which a job is due, for jobs that are defined now and
//! pushed later.
//!
//! Hooks run when such a job is defined, and the worker that pushes it may have none. So a second
//! header tells the worker to postpone the expiry.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::{Enqueue, EnqueueAll, IncomingJob};
use crate::{
    error::{Error, Result},
    job::Headers,
};

/// The header with the deadline of a job, in milliseconds since the Unix epoch.
pub(crate) const EXPIRES_AT: &str = "goqueue-expires-at";
/// Marks the expiry as relative, with a copy of `EXPIRES_AT`. The two differ if a later hook has
/// set its own expiry.
pub(crate) const RELATIVE: &str = "goqueue-relative-expiry";

impl IncomingJob {
    /// Refuses a job whose delay ends after its deadline, since it could never run.
    pub(super) fn check_deadline(&self) -> Result<()> {
        let deadline = self
            .headers
            .get(EXPIRES_AT)
            .and_then(|time| time.parse().ok());
        let now = self
            .enqueued_at
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let due = now.saturating_add(self.delay).as_millis();

        match deadline {
            Some(deadline) if !self.delay.is_zero() && u128::from(deadline) < due => {
                let left = Duration::from_millis(deadline).saturating_sub(now);
                Err(Error::InvalidSetting {
                    setting: "expires_in",
                    given: format!("{left:.0?} for a job that is due in {:.0?}", self.delay),
                    allowed: "a deadline after the job is due, so add the delay to it",
                })
            }
            _ => Ok(()),
        }
    }

    /// Declares that the job's expiry counts from when it is first due. For `ExpiryHook`; not part
    /// of the public API.
    #[doc(hidden)]
    pub fn mark_expiry_as_relative(&mut self) {
        if self.is_deferred
            && let Some(time) = self.headers.get(EXPIRES_AT)
        {
            self.headers.insert(RELATIVE.into(), time.clone());
        }
    }
}

impl Enqueue {
    /// Returns the time of its queue. For `ExpireExt`; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn time_of_queue(&self) -> SystemTime {
        self.handle().now()
    }
}

impl EnqueueAll {
    /// Returns the time of its queue. For `ExpireExt`; not part of the public API.
    #[doc(hidden)]
    #[must_use]
    pub fn time_of_queue(&self) -> SystemTime {
        self.queue.now()
    }
}

/// Postpones a relative expiry, for a job that is due `by` milliseconds later than it was at its
/// definition.
pub(crate) fn postpone_expiry(headers: &mut Headers, by: i128) {
    if let Some(relative) = headers.remove(RELATIVE)
        && let Some(time) = headers
            .get_mut(EXPIRES_AT)
            .filter(|time| **time == relative)
        && let Ok(millis) = relative.parse::<u64>()
    {
        *time = (i128::from(millis) + by).max(0).to_string();
    }
}
