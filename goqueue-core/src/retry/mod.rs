//! How often a failed job is retried, and after which delays.
//!
//! By default a job gets 25 attempts, with delays that double from two seconds up to six hours.
//! Each is up to a fifth shorter, so that jobs which failed together are not retried together.
//! Change that for all jobs with `[retry]` in the configuration, for a type with the attributes of
//! `#[derive(Job)]`, or for one job with a [`RetryPolicy`]:
//!
//! ```
//! # use {goqueue_core::{Job, Queue, Result, RetryPolicy}, std::time::Duration};
//! # async fn example(queue: Queue, job: impl Job) -> Result<()> {
//! // Retries after 10, 20 and 40 seconds. If the fourth attempt fails, the job becomes a dead letter.
//! let policy = RetryPolicy::exponential(Duration::from_secs(10)).max_attempts(4);
//! queue.enqueue(job).retry(policy).await?;
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/retries-and-dead-letters.md`.

mod jitter;
pub(crate) mod millis;
mod transient;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    error::{Error, Result},
    job::JobId,
    system::hash,
};

pub(crate) use jitter::jitter;
pub(crate) use millis::{millis_opt, whole_millis};
pub use transient::TransientBackoff;

/// The default maximum number of attempts. With the default delays, the last attempt is up to 69
/// hours after the first, so that jobs survive an outage over a weekend.
pub const DEFAULT_MAX_ATTEMPTS: u32 = 25;

/// The default delay after the first failure.
const FIRST_DELAY: Duration = Duration::from_secs(2);

/// The default maximum delay.
pub(crate) const LONGEST_DELAY: Duration = Duration::from_secs(6 * 3600);

/// The jitter of the default policy.
const DEFAULT_JITTER: f64 = 0.2;
/// The most that the default jitter takes off a delay, so that the attempts still last for a
/// weekend.
const LONGEST_DEFAULT_JITTER: Duration = Duration::from_secs(600);

/// The retry policy of a job.
///
/// After attempt `n` fails, the job is due again after `min(max_delay, initial_delay *
/// multiplier^(n-1))`, in whole milliseconds. The arithmetic saturates. With the default multiplier
/// of 2 this is the classic `delay = RetryDelay * 2^retry_count`. Jitter only shortens delays and
/// depends only on the job and the attempt, so a job has the same schedule with every driver.
///
/// ```
/// # use std::time::Duration;
/// # use goqueue_core::{JobId, RetryPolicy};
/// let policy = RetryPolicy::exponential(Duration::from_secs(2)).max_delay(Duration::from_secs(10));
/// let seconds = |attempt| policy.delay_after(attempt, JobId::new()).as_secs();
/// assert_eq!((seconds(1), seconds(2), seconds(3), seconds(4)), (2, 4, 8, 10));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RetryPolicy {
    #[serde(rename = "initial_delay", with = "millis")]
    initial: Duration,
    multiplier: f64,
    #[serde(with = "millis")]
    max_delay: Duration,
    #[serde(default)]
    jitter: f64,
    /// Whether `jitter` is that of the default policy, which is removed when the program sets a
    /// delay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_default_jitter: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    max_attempts: Option<u32>,
}

impl RetryPolicy {
    /// Creates a policy with delays that double: `initial`, then `2 * initial`, … up to six hours,
    /// without jitter.
    #[must_use]
    pub const fn exponential(initial: Duration) -> Self {
        Self {
            initial,
            multiplier: 2.0,
            max_delay: LONGEST_DELAY,
            jitter: 0.0,
            has_default_jitter: false,
            max_attempts: None,
        }
    }

    /// Creates a policy with the same delay after every failure.
    #[must_use]
    pub const fn constant(delay: Duration) -> Self {
        Self {
            initial: delay,
            multiplier: 1.0,
            max_delay: Duration::MAX,
            jitter: 0.0,
            has_default_jitter: false,
            max_attempts: None,
        }
    }

    /// Sets the factor between consecutive delays: a finite number of at least 1. Enqueuing a job
    /// or building a worker with another value is an error.
    #[must_use]
    pub const fn multiplier(mut self, multiplier: f64) -> Self {
        self.multiplier = multiplier;
        self.without_default_jitter()
    }

    /// Sets the maximum delay.
    #[must_use]
    pub const fn max_delay(mut self, max_delay: Duration) -> Self {
        self.max_delay = max_delay;
        self.without_default_jitter()
    }

    /// Spreads each delay `d` evenly over `d * (1 - jitter) ..= d`. Clamped to 0 to 1.
    #[must_use]
    pub const fn jitter(mut self, jitter: f64) -> Self {
        self.jitter = if jitter >= 0.0 { jitter.min(1.0) } else { 0.0 };
        self.has_default_jitter = false;
        self
    }

    /// Removes the jitter, unless the program has set it.
    pub(crate) const fn without_default_jitter(self) -> Self {
        if self.has_default_jitter {
            self.jitter(0.0)
        } else {
            self
        }
    }

    /// Sets the maximum number of attempts, including the first run. 0 means 1. Runs that were
    /// snoozed or whose worker was lost are not counted. A number on the call or on the job type
    /// replaces this one.
    #[must_use]
    pub const fn max_attempts(mut self, max_attempts: u32) -> Self {
        self.max_attempts = Some(if max_attempts == 0 { 1 } else { max_attempts });
        self
    }

    /// Rejects a multiplier that could not be stored, or would make delays shrink. For the message
    /// log; not part of the public API.
    #[doc(hidden)]
    pub fn check(&self) -> Result<()> {
        if self.multiplier >= 1.0 && self.multiplier.is_finite() {
            return Ok(());
        }

        Err(Error::InvalidSetting {
            setting: "retry multiplier",
            given: self.multiplier.to_string(),
            allowed: "a finite number of at least 1.0",
        })
    }

    /// Returns the maximum number of attempts, if the policy sets it.
    #[must_use]
    pub const fn attempts(&self) -> Option<u32> {
        self.max_attempts
    }

    /// Returns the delay after the failure of attempt `attempt`, starting at 1.
    #[must_use]
    pub fn delay_after(&self, attempt: u32, job: JobId) -> Duration {
        let planned = self.planned(attempt);
        let jitter = if self.has_default_jitter {
            self.jitter.min(millis_of(LONGEST_DEFAULT_JITTER) / planned)
        } else {
            self.jitter
        };

        from_millis(planned * (1.0 - jitter * unit_interval(job, attempt)))
    }

    fn planned(&self, attempt: u32) -> f64 {
        let initial = millis_of(self.initial);
        let longest = millis_of(self.max_delay);
        if initial <= 0.0 {
            return 0.0;
        }

        let exponent = f64::from(attempt.saturating_sub(1));
        (initial * self.multiplier.powf(exponent)).min(longest)
    }
}

impl Default for RetryPolicy {
    /// Returns the default policy: 2 s doubling up to 6 h, and [`DEFAULT_MAX_ATTEMPTS`]. A jitter
    /// of 0.2 shortens each delay, by ten minutes at most. Takes 66 to 69 hours in total.
    ///
    /// The jitter does not apply after a call of [`multiplier`](Self::multiplier) or
    /// [`max_delay`](Self::max_delay), or in a `TestQueue`.
    fn default() -> Self {
        Self {
            jitter: DEFAULT_JITTER,
            has_default_jitter: true,
            ..Self::exponential(FIRST_DELAY).max_attempts(DEFAULT_MAX_ATTEMPTS)
        }
    }
}

/// Converts milliseconds to a duration. The cast saturates.
fn from_millis(millis: f64) -> Duration {
    Duration::from_millis(millis.round() as u64)
}

fn millis_of(duration: Duration) -> f64 {
    duration.as_millis() as f64
}

/// Hashes the job and the attempt to a number in `0.0..1.0`.
fn unit_interval(job: JobId, attempt: u32) -> f64 {
    let (high, low) = job.as_uuid().as_u64_pair();
    fraction(hash([high, low, u64::from(attempt)]))
}

/// Converts a hash to a number in `0.0..1.0`.
pub(crate) fn fraction(hash: u64) -> f64 {
    // A double holds exactly 53 bits.
    (hash >> 11) as f64 / (1u64 << 53) as f64
}

#[cfg(test)]
mod tests;
