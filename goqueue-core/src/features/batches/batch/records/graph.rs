//! The jobs of a workflow, with their names and dependencies.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{head::Head, shape::Shape};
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
    /// It was cancelled, purged or discarded.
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

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// It follows from the id of the workflow, except in some old workflows.
    pub(crate) id: JobId,
    pub(crate) queue: QueueName,
    pub(crate) after: Vec<usize>,
    pub(crate) after_end: Vec<usize>,
    /// Whether it is a packed batch or workflow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_packed: bool,
}

impl Graph {
    /// Returns whether one job waits for another, directly or through others.
    pub(crate) fn waits_for(&self, job: usize, other: usize) -> bool {
        let mut is_seen = vec![false; self.0.len()];
        let mut open = Vec::from_iter(self.0.get(job));

        while let Some(node) = open.pop() {
            for &earlier in node.after.iter().chain(&node.after_end) {
                if earlier == other {
                    return true;
                }
                if earlier > other && is_seen.get(earlier) == Some(&false) {
                    is_seen[earlier] = true;
                    open.push(&self.0[earlier]);
                }
            }
        }

        false
    }

    /// Returns for each job whether it is this one, or waits for it.
    pub(crate) fn at_or_after(&self, job: usize) -> Vec<bool> {
        // Each job refers only to earlier ones, so one pass finds all.
        let mut follows = Vec::with_capacity(self.0.len());
        for (at, node) in self.0.iter().enumerate() {
            let mut earlier = node.after.iter().chain(&node.after_end);
            follows.push(at == job || earlier.any(|other| follows[*other]));
        }
        follows
    }

    pub(crate) fn states(&self, head: &Head) -> Vec<NodeState> {
        Shape::of(self).states(head)
    }
}
