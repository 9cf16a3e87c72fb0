//! What a stored job says about the job that has called it.

use serde::{Deserialize, Serialize};

use super::{JobId, QueueName};

/// The field `child_of` of an envelope.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Parent {
    pub(crate) id: JobId,
    pub(crate) queue: QueueName,
    /// The name of the call.
    pub(crate) step: String,
    /// Whether the child may have been pushed before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_repeated: bool,
    /// A random number for this push, on a backend where the parent cannot look for an earlier one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) copy: Option<u64>,
    /// Whether the parent is a job of a workflow, or a descendant of one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_in_workflow: bool,
}
