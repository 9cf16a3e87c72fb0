//! Workflows: jobs that start when other jobs have succeeded.
//!
//! Start with [`Queue::workflow`](crate::Queue::workflow), and add each job with
//! [`wire`](WorkflowBuilder::wire). That says which jobs it waits for, and whose outputs it reads.
//! [`Workflow::result`] returns an output at the end, and [`Workflow::rerun_from`] runs a workflow
//! again. [`Queue::select_workflows`](crate::Queue::select_workflows) changes many at once.
//!
//! ```
//! # use goqueue_core::{Job, Queue, Result};
//! # async fn example(queue: Queue, encode: impl Job, caption: impl Job, publish: impl Job) -> Result<()> {
//! let mut flow = queue.workflow("video 7");
//! // These two can run at the same time.
//! let encoded = flow.wire("encode", |_| encode);
//! let captioned = flow.wire("caption", |_| caption);
//! flow.wire("publish", |w| {
//!     w.after(&encoded).after(&captioned);
//!     publish
//! });
//! let workflow = flow.enqueue().await?;
//! println!("started workflow {}", workflow.id());
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/batches-and-workflows.md`.
//!
//! A workflow has the same kind of id and status as a [batch](crate::batch).
//!
//! While a job waits for others, it is in no queue, but can be cancelled by its id. Its delay and
//! its keys apply from the moment it is enqueued.
//!
//! While more than 200 jobs of a workflow are in queues, the jobs that wait for them may start a
//! little later: by 0.1 s with 1,000 jobs, and by a second with 10,000.

// The state of a workflow is one record, with a byte for each job, and is written whole. So while
// more than 200 of its jobs are in queues, a worker collects their ends for one write: for 0.1 s
// with 1,000 jobs, and for a second with 10,000. It runs other jobs meanwhile. It does not collect
// jobs with a group, or those of a workflow with unique or ordering keys.

// The files:
//
// - `builder.rs` builds and validates a workflow. `wiring.rs` and `input.rs` add the types.
// - `handle.rs` finds, inspects and cancels one. `result.rs`, `retry.rs` and `rerun.rs` follow its end.
//   `payloads.rs` finds the payloads for a rerun that an old workflow has not kept.
// - `selection.rs` finds many workflows, and `repair.rs` changes them.
// - `context.rs` has the calls of its running jobs.

mod builder;
mod context;
mod handle;
mod input;
mod payloads;
mod repair;
mod rerun;
mod result;
mod retry;
mod selection;
mod wiring;

pub use crate::batch::records::graph::{MAX_JOBS, NodeState};
pub use builder::{NodeBuilder, NodeId, WorkflowBuilder};
pub use handle::{NodeStatus, Workflow};
pub use input::{Input, Inputs};
pub(crate) use repair::REPAIR;
pub use repair::{Repair, RepairPlan, Repaired};
pub use selection::WorkflowSelection;
pub use wiring::{Node, Wiring};
