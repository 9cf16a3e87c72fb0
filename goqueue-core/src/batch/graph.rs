//! The dependencies between the jobs of a workflow. Skipped jobs are computed and never stored, so nothing has to be undone
//! when a dead job succeeds after all.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    BatchState,
    head::{CALLBACKS, Head},
    marks::{Counts, Mark},
};
use crate::job::{JobId, QueueName};

/// The maximum number of jobs of a workflow. Batches into which they fan out do not count.
pub const MAX_JOBS: usize = 10_000;

/// The state of one job of a workflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeState {
    /// It waits for other jobs, and is in no queue.
    Waiting,
    /// It is in its queue or running, or the batch into which it has fanned out is.
    Enqueued,
    /// It has succeeded.
    Succeeded,
    /// It has failed for good, or its batch has not succeeded.
    Dead,
    /// It was cancelled, purged or discarded, or another job had its unique key.
    Cancelled,
    /// A job that it comes after did not succeed.
    Skipped,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Waiting => "waiting",
            Self::Enqueued => "enqueued",
            Self::Succeeded => "succeeded",
            Self::Dead => "dead",
            Self::Cancelled => "cancelled",
            Self::Skipped => "skipped",
        })
    }
}

/// The jobs in the order in which they were added. Each refers only to earlier ones.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Graph(pub(crate) Vec<Node>);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) id: JobId,
    pub(crate) queue: QueueName,
    pub(crate) after: Vec<usize>,
    pub(crate) after_end: Vec<usize>,
}

impl Graph {
    pub(crate) fn states(&self, head: &Head) -> Vec<NodeState> {
        let mut states = Vec::with_capacity(self.0.len());
        for (at, node) in self.0.iter().enumerate() {
            let is_pending = |at: &usize| {
                matches!(
                    states.get(*at),
                    Some(NodeState::Waiting | NodeState::Enqueued)
                )
            };
            let has_failed = |at: &usize| states.get(*at) != Some(&NodeState::Succeeded);
            states.push(match head.dependents.get(CALLBACKS + at) {
                Mark::Succeeded => NodeState::Succeeded,
                Mark::Dead | Mark::FanFailed => NodeState::Dead,
                Mark::Cancelled | Mark::Void => NodeState::Cancelled,
                _ if head.state == BatchState::Cancelled => NodeState::Cancelled,
                Mark::Unset if head.cancelled_at.is_some() => NodeState::Cancelled,
                Mark::Unset if !head.is_sealed => NodeState::Waiting,
                Mark::Unset if node.after.iter().chain(&node.after_end).any(is_pending) => {
                    NodeState::Waiting
                }
                Mark::Unset if node.after.iter().any(has_failed) => NodeState::Skipped,
                Mark::Unset | Mark::Released | Mark::Queued | Mark::FannedOut => {
                    NodeState::Enqueued
                }
            });
        }
        states
    }

    /// Releases the jobs that no longer wait, and counts all.
    pub(super) fn release(&self, head: &mut Head) -> Counts {
        let mut counts = Counts::default();
        for (at, state) in self.states(head).into_iter().enumerate() {
            if state == NodeState::Enqueued {
                head.dependents
                    .change(CALLBACKS + at, Mark::Unset, Mark::Released);
            }
            *match state {
                NodeState::Waiting | NodeState::Enqueued => &mut counts.pending,
                NodeState::Succeeded => &mut counts.succeeded,
                NodeState::Dead => &mut counts.dead,
                NodeState::Cancelled => &mut counts.cancelled,
                NodeState::Skipped => &mut counts.skipped,
            } += 1;
        }
        head.has_failure |= counts.dead > 0;
        counts
    }
}
