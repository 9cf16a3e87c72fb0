//! Handlers that run in another process, which may be away.

use std::fmt;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::{job::QueueName, queue::Queue};

/// Whether an endpoint takes jobs, as one worker sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
#[non_exhaustive]
pub enum EndpointState {
    /// It cannot be reached, or a proxy answers in its place.
    Down {
        /// The last error.
        error: String,
    },
    /// It has answered 503 with `Retry-After`.
    Resting {
        /// When requests resume, in milliseconds since the Unix epoch.
        until: u64,
    },
    /// It has as many jobs as it may accept.
    Full,
    /// Nothing is known that holds back its jobs.
    #[serde(other)]
    Up,
}

impl EndpointState {
    /// Returns `up`, `down`, `resting` or `full`.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Down { .. } => "down",
            Self::Resting { .. } => "resting",
            Self::Full => "full",
            Self::Up => "up",
        }
    }
}

impl fmt::Display for EndpointState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// An endpoint to which a worker forwards jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EndpointInfo {
    /// The name of the endpoint.
    pub name: String,
    /// The pattern for the names of its jobs.
    pub jobs: String,
    /// The queues for whose jobs this endpoint is preferred to others. Empty means all queues.
    pub queues: Vec<QueueName>,
    /// Whether it takes jobs.
    #[serde(flatten)]
    pub state: EndpointState,
}

/// What a worker needs of a [`RawHandler`](super::RawHandler) that passes its jobs on. Such a
/// handler calls `JobContext::start` before it does so. A run without that call uses up no rate.
#[doc(hidden)]
#[async_trait]
pub trait Remote: Send + Sync {
    /// Returns [`EndpointInfo::name`].
    fn name(&self) -> &str;

    /// Returns [`EndpointInfo::queues`].
    fn queues(&self) -> &[QueueName];

    /// Returns the state to report.
    fn state(&self) -> EndpointState;

    /// Returns whether the worker is to reserve jobs for the endpoint. An endpoint that is not up
    /// may want one job as a probe.
    fn takes_jobs(&self) -> bool;

    /// Runs as long as the worker, and calls `changed` when the result of `state` or `takes_jobs`
    /// has changed.
    async fn follow(&self, queue: &Queue, changed: &(dyn Fn() + Sync));
}
