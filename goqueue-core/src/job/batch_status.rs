//! What has become of a batch or workflow.

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};

use super::membership::BatchId;
use crate::error::Error;

/// Whether a batch or workflow has ended, and how.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BatchState {
    /// Jobs are pending, or are still being added.
    #[default]
    Running,
    /// All jobs have succeeded.
    Succeeded,
    /// All jobs have ended, but not all have succeeded. It runs again if a dead letter is retried.
    Failed,
    /// It was cancelled as a whole.
    Cancelled,
    /// The deadline has passed without progress. Missing jobs still count if they end later.
    Expired,
}

impl BatchState {
    /// Returns the state as a label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::Expired => "expired",
        }
    }
}

impl FromStr for BatchState {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        use BatchState::{Cancelled, Expired, Failed, Running, Succeeded};

        let mut all = [Running, Succeeded, Failed, Cancelled, Expired].into_iter();
        let found = all.find(|state| state.as_str() == text);
        found.ok_or_else(|| Error::Invalid {
            what: "state",
            given: text.into(),
            allowed: "`running`, `succeeded`, `failed`, `cancelled` or `expired`",
        })
    }
}

impl fmt::Display for BatchState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The status of a batch or workflow. Callbacks are not counted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchStatus {
    /// The id.
    pub id: BatchId,
    /// The name that it was given.
    pub name: String,
    /// The key that it was given.
    pub key: Option<String>,
    /// The tags that it was given.
    pub tags: Vec<String>,
    /// Whether it has ended, and how.
    pub state: BatchState,
    /// For a workflow that has [failed](BatchState::Failed): which job has not succeeded, and its
    /// error.
    pub error: Option<String>,
    /// The sum of `succeeded`, `dead`, `cancelled`, `skipped` and `pending`.
    pub total: u64,
    /// Jobs that have succeeded.
    pub succeeded: u64,
    /// Jobs that have failed for good.
    pub dead: u64,
    /// Jobs that were cancelled, purged, or discarded by their handler.
    pub cancelled: u64,
    /// Jobs of a workflow that come after one that did not succeed.
    pub skipped: u64,
    /// Jobs that have not ended.
    pub pending: u64,
    /// The same as `pending` if the deadline has passed, and 0 otherwise.
    pub missing: u64,
    /// Whether its creator has not stored all jobs: it is still adding them, has failed, or was
    /// killed. The counts lack the jobs that are not stored.
    pub is_incomplete: bool,
    /// Callbacks and jobs of a workflow that were dropped, because an unrelated job had their
    /// unique key. The jobs also count as `cancelled`. Only old batches and workflows have any.
    pub duplicates: u64,
    /// How often the workflow was rerun. For the dashboard; not part of the public API.
    #[doc(hidden)]
    pub reruns: u32,
    /// For a batch that a job of a workflow has added with `cx.batch()`: that workflow.
    pub workflow: Option<BatchId>,
    /// The jobs that a workflow's handlers have added with `cx.batch()`. They are in none of the
    /// other counts.
    pub fan_out: FanOut,
    /// When it was created, in milliseconds since the Unix epoch.
    pub created_at: u64,
    /// When it ended, in milliseconds since the Unix epoch.
    pub ended_at: Option<u64>,
}

/// The counts of the jobs that the jobs of a workflow have added with `cx.batch()`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct FanOut {
    /// The sum of the other four counts.
    pub total: u64,
    /// Jobs that have succeeded.
    pub succeeded: u64,
    /// Jobs that have failed for good.
    pub dead: u64,
    /// Jobs that were cancelled, purged, or discarded by their handler.
    pub cancelled: u64,
    /// Jobs that have not ended.
    pub pending: u64,
}

impl BatchStatus {
    /// Returns whether it has ended, in any way.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.state != BatchState::Running
    }

    /// Returns why a workflow has ended without success.
    pub(crate) fn why_failed(&self) -> &str {
        match (&self.error, self.state) {
            (Some(error), _) => error,
            (None, BatchState::Cancelled) => "it was cancelled",
            (None, BatchState::Expired) => "it made no progress until its deadline",
            (None, _) => "it has failed",
        }
    }
}

/// The end of a batch or workflow, as seen by an [`EnqueueHook`](crate::EnqueueHook).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BatchEnd {
    /// The id.
    pub id: BatchId,
    /// `batch` or `workflow`.
    pub kind: &'static str,
    /// How it ended.
    pub state: BatchState,
    /// The time since it was created.
    pub duration: Duration,
}
