//! What has become of a job.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The status of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobStatus {
    /// Waiting for a worker, a retry, its time, or other jobs of its workflow.
    Waiting,
    /// Running, with the last progress that its handler reported. Only tracked jobs have one.
    Running(Option<Progress>),
    /// The handler succeeded. Only known of tracked jobs.
    Done,
    /// The handler discarded the job for this reason. Only known of tracked jobs.
    Discarded(String),
    /// Cancelled. Only known of tracked jobs, and of jobs of a cancelled batch that are still in
    /// their queue. Also a job that was dropped as a duplicate after its caller had got its id, and
    /// a job that its workflow skips, while the workflow is kept.
    Cancelled,
    /// A dead letter.
    Dead {
        /// The reason.
        reason: DeadReason,
        /// The last error.
        error: String,
    },
    /// There is no such job: it has ended and was not tracked, its outcome is no longer kept, or it
    /// never existed.
    Gone,
    /// The backend cannot look up jobs, and there is no outcome yet. Only on SQS.
    Unknown,
}

impl JobStatus {
    /// Returns whether the job will not run again.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        !matches!(self, Self::Waiting | Self::Running(_) | Self::Unknown)
    }
}

impl fmt::Display for JobStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Waiting => f.write_str("waiting"),
            Self::Running(_) => f.write_str("running"),
            Self::Done => f.write_str("done"),
            Self::Discarded(reason) => write!(f, "discarded: {reason}"),
            Self::Cancelled => f.write_str("cancelled"),
            Self::Dead { error, .. } => write!(f, "dead: {error}"),
            Self::Gone => f.write_str("gone"),
            Self::Unknown => f.write_str("not finished"),
        }
    }
}

/// How far a running job has come, as its handler reported it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The completed steps.
    pub done: u64,
    /// The total number of steps.
    pub total: u64,
    /// What the job is doing.
    pub text: String,
}

/// The reason why a job was dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DeadReason {
    /// Its last attempt failed.
    Exhausted,
    /// Its handler returned a permanent error.
    Permanent,
    /// Too many workers were lost while running it.
    WorkerLost,
    /// No worker with a handler for it appeared in time.
    UnknownJob,
    /// The stored bytes or the payload could not be deserialized.
    Undecodable,
}

impl DeadReason {
    const ALL: [Self; 5] = [
        Self::Exhausted,
        Self::Permanent,
        Self::WorkerLost,
        Self::UnknownJob,
        Self::Undecodable,
    ];

    /// Returns the name under which drivers store the reason.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Exhausted => "exhausted",
            Self::Permanent => "permanent",
            Self::WorkerLost => "worker_lost",
            Self::UnknownJob => "unknown_job",
            Self::Undecodable => "undecodable",
        }
    }
}

impl fmt::Display for DeadReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for DeadReason {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Self::ALL
            .into_iter()
            .find(|reason| reason.as_str() == text)
            .ok_or(Error::Invalid {
                what: "dead-letter reason",
                given: text.into(),
                allowed: "`exhausted`, `permanent`, `worker_lost`, `unknown_job` or `undecodable`",
            })
    }
}
