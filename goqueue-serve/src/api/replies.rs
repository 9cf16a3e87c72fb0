//! The replies that only the HTTP API has. All others are the objects of `goqueue_report`.
//!
//! The doc comments of both are the rows of `docs/src/routes.md`.

use goqueue_core::wait::WaitingJob;
use goqueue_report::{batch::Status, json::Enqueued, select::Outcome};
use serde::Serialize;
use utoipa::ToSchema;

/// One object if one job was sent, otherwise a list in the same order.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(super) enum EnqueuedJobs {
    One(Enqueued),
    Many(Vec<Enqueued>),
}

#[derive(Serialize, ToSchema)]
pub(super) struct CancelledJob {
    /// The id of the job.
    pub(super) id: String,
    /// False if the job had ended before.
    pub(super) cancelled: bool,
    /// `cancelled`, `stopping` if it is running, or how it had ended.
    pub(super) status: String,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Done {
    /// The queue.
    pub(super) queue: String,
    /// The number of jobs that were selected.
    pub(super) matched: u64,
    /// How many of the selected jobs were changed.
    pub(super) done: u64,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Created {
    /// The id of the batch or workflow.
    pub(super) id: String,
}

#[derive(Serialize, ToSchema)]
pub(super) struct WorkflowResult {
    /// The state of the workflow: `running`, `succeeded`, `failed`, `cancelled` or `expired`.
    pub(super) state: &'static str,
    /// The output of the job. Null unless the workflow has succeeded.
    #[schema(value_type = Value)]
    pub(super) output: Option<Box<serde_json::value::RawValue>>,
    /// If the workflow has failed: which job has not succeeded and its error, with secrets hidden.
    pub(super) error: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Batches<'a> {
    /// The batches.
    pub(super) batches: Vec<Status<'a>>,
    /// Whether there is a next page.
    pub(super) more: bool,
    /// The value for `after` that returns the next page. Null on the last page.
    pub(super) next: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Workflows<'a> {
    /// The workflows.
    pub(super) workflows: Vec<Status<'a>>,
    /// Whether there is a next page.
    pub(super) more: bool,
    /// The value for `after` that returns the next page. Null on the last page.
    pub(super) next: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct CancelledBatch {
    /// The id of the batch or workflow.
    pub(super) id: String,
    /// False if all of its jobs had ended before.
    pub(super) cancelled: bool,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Continued {
    /// The id of the workflow.
    pub(super) id: String,
    /// How many dead letters are back in their queues.
    pub(super) retried: u64,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Scale {
    /// The queue.
    pub(super) queue: String,
    /// Ready jobs that a free worker could start now: no pause, limit, group or ordering key holds
    /// them back.
    pub(super) startable: u64,
    /// The jobs under a lease.
    pub(super) running: u64,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Signal {
    /// The key of the signal.
    pub(super) key: String,
    /// Whether the value was stored or deleted.
    pub(super) changed: bool,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Message {
    /// The key of the message.
    pub(super) key: String,
    /// Whether the message was dropped, because an earlier message to this key had the same
    /// `Idempotency-Key`.
    pub(super) duplicate: bool,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Waiters {
    /// The key of the signal.
    pub(super) key: String,
    /// Up to 200 of the jobs that wait for it.
    #[schema(value_type = Vec<goqueue_report::schema::Waiter>)]
    pub(super) jobs: Vec<WaitingJob>,
    /// Whether more jobs wait than `jobs` lists.
    pub(super) more: bool,
}

/// What one request has selected and changed.
#[derive(Serialize, ToSchema)]
pub(super) struct Selected<'a> {
    #[serde(flatten)]
    #[schema(inline)]
    pub(super) outcome: Outcome<'a>,
    /// The value for `after` that continues the change. Null if all jobs were searched.
    pub(super) next: Option<String>,
}
