//! The error of a run that timed out.

use std::{fmt, time::Duration};

/// The error of a run that exceeded the limit of its [`TimeoutLayer`](super::TimeoutLayer). It
/// counts as a failure, and the job is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimedOut {
    /// The limit that was exceeded.
    pub limit: Duration,
}

impl fmt::Display for TimedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "timed out after {:?}", self.limit)
    }
}

impl std::error::Error for TimedOut {}
