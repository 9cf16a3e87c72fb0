//! Workflows: jobs that wait for other jobs. See [`Queue::workflow`](crate::Queue::workflow).
//!
//! A workflow has the same kind of id and status as a [batch](crate::batch).
//!
//! While a job waits for others, it is in no queue, but can be cancelled by its id. Its delay and
//! its keys apply from the moment it is enqueued.
//!
//! The state of a workflow is one record, with a byte for each job, and is written whole. So while
//! more than 200 of its jobs are in queues, a worker collects their ends for one write: for 0.1 s
//! with 1,000 jobs, and for a second with 10,000. It runs other jobs meanwhile. It does not collect
//! jobs with a group, or those of a workflow with unique or ordering keys.

mod builder;
mod context;
mod handle;

pub use crate::batch::records::graph::{MAX_JOBS, NodeState};
pub use builder::{NodeBuilder, NodeId, WorkflowBuilder};
pub use handle::{NodeStatus, Workflow};
