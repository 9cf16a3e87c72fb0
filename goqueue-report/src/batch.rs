//! Batches and workflows as JSON.

use std::borrow::Cow;

use goqueue_core::{
    BatchId, BatchState, BatchStatus, JobId, QueueName, backlog::Reason, batch::FanOut,
    workflow::NodeStatus,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    secrets::hide_text,
    undone::{Undone, Why},
};

/// A batch or workflow. Callback jobs such as `on_success` are not counted.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Batch))]
pub struct Status<'a> {
    /// The id of the batch or workflow.
    #[cfg_attr(feature = "schema", schema(value_type = String))]
    id: BatchId,
    /// Its name.
    name: &'a str,
    /// Its idempotency key.
    key: Option<&'a str>,
    /// Its tags.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<String>))]
    tags: &'a [String],
    /// `running`, `succeeded`, `failed`, `cancelled` or `expired`.
    #[cfg_attr(feature = "schema", schema(value_type = String))]
    state: BatchState,
    /// For a workflow that has failed: which job has not succeeded and its error, with secrets
    /// hidden.
    error: Option<String>,
    /// Whether the program that creates it has not stored all its jobs yet.
    incomplete: bool,
    /// Its jobs, excluding callbacks like `on_success`.
    total: u64,
    /// The jobs that have not ended.
    pending: u64,
    /// The jobs that have succeeded.
    succeeded: u64,
    /// The jobs that have failed for good.
    dead: u64,
    /// The jobs that were cancelled, purged or discarded.
    cancelled: u64,
    /// Workflow jobs skipped because a dependency did not succeed.
    skipped: u64,
    /// How many jobs did not run because an unrelated job had their unique key. Only workflow jobs
    /// and callbacks such as `on_success` count.
    duplicates: u64,
    /// Counts the jobs that a workflow's handlers have added while running. The other counts do not
    /// include these jobs.
    #[cfg_attr(feature = "schema", schema(value_type = crate::schema::FanOut))]
    fan_out: FanOut,
    /// When it was created.
    created_at: u64,
    /// When it ended.
    ended_at: Option<u64>,
}

impl<'a> From<&'a BatchStatus> for Status<'a> {
    fn from(status: &'a BatchStatus) -> Self {
        Self {
            id: status.id,
            name: &status.name,
            key: status.key.as_deref(),
            tags: &status.tags,
            state: status.state,
            error: status.error.as_deref().map(hide_text).map(Cow::into_owned),
            incomplete: status.is_incomplete,
            total: status.total,
            pending: status.pending,
            succeeded: status.succeeded,
            dead: status.dead,
            cancelled: status.cancelled,
            skipped: status.skipped,
            duplicates: status.duplicates,
            fan_out: status.fan_out,
            created_at: status.created_at,
            ended_at: status.ended_at,
        }
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ShownBatch<'a> {
    #[serde(flatten)]
    status: Status<'a>,
    /// Its first 20 dead jobs and its first 20 pending ones. Empty on SQS.
    /// The HTTP API needs `why=true` for it.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<Undone>, required = false))]
    undone: &'a [Undone],
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Workflow))]
pub struct ShownWorkflow<'a> {
    #[serde(flatten)]
    status: Status<'a>,
    /// Its jobs, in the order in which they were added. At most 200 of them have `reasons`.
    jobs: Vec<Node<'a>>,
}

/// A job of a workflow.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Node<'a> {
    /// The name of the job in the workflow.
    name: &'a str,
    /// The id of the job.
    #[cfg_attr(feature = "schema", schema(value_type = String))]
    id: JobId,
    /// Its queue.
    #[cfg_attr(feature = "schema", schema(value_type = String))]
    queue: &'a QueueName,
    /// `waiting`, `enqueued`, `succeeded`, `dead`, `cancelled` or `skipped`.
    state: String,
    /// Whether it is cancelled because another job had its unique key.
    duplicate: bool,
    /// The names of the jobs that have to succeed first.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<String>))]
    after: &'a [String],
    /// The names of the jobs that have to end first.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<String>))]
    after_end: &'a [String],
    /// The batch of jobs that its handler has added, while that batch is running or has failed.
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    batch: Option<BatchId>,
    /// The first 5 dead and the first 5 pending jobs of the batch in the field `batch`, for up to 5
    /// jobs of the workflow. Absent if there are none, and on SQS. The HTTP API needs `why=true`
    /// for it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schema(value_type = Vec<Undone>))]
    undone: Vec<&'a Undone>,
    /// Why it is not done, in sentences and with secrets hidden. Empty if it has succeeded.
    /// The HTTP API needs `why=true` for it.
    #[serde(skip_serializing_if = "is_not_asked_for")]
    #[cfg_attr(feature = "schema", schema(value_type = String, required = false))]
    why: Option<&'a str>,
    /// Why it is not running, if it is in its queue.
    /// The HTTP API needs `why=true` for it.
    #[serde(skip_serializing_if = "is_not_asked_for")]
    #[cfg_attr(feature = "schema", schema(value_type = Vec<Value>, required = false))]
    reasons: Option<&'a [Reason]>,
}

/// Marks a field that the command always prints, and that the HTTP API sends on request.
fn is_not_asked_for<T>(field: &Option<T>) -> bool {
    field.is_none()
}

/// Returns what `show --json` prints. Only a workflow has `jobs`.
pub fn shown_json(status: &BatchStatus, jobs: Option<&[NodeStatus]>) -> Value {
    match jobs {
        Some(jobs) => workflow_json(status, jobs, &[]),
        None => status_json(status),
    }
}

/// Like [`shown_json`] for a workflow, and says of each job why it is not done.
pub fn workflow_json(status: &BatchStatus, jobs: &[NodeStatus], whys: &[Why]) -> Value {
    let nodes = jobs.iter().enumerate().map(|(at, job)| Node {
        name: &job.name,
        id: job.id,
        queue: &job.queue,
        state: job.state.to_string(),
        duplicate: job.is_duplicate,
        after: &job.after,
        after_end: &job.after_end,
        batch: job.batch,
        undone: Vec::from_iter(whys.get(at).into_iter().flat_map(|why| &why.parts)),
        why: whys.get(at).map(|why| why.why.as_str()),
        reasons: whys.get(at).map(|why| why.reasons.as_slice()),
    });

    let status = status.into();
    let jobs = nodes.collect();
    json!(ShownWorkflow { status, jobs })
}

/// Like [`shown_json`] for a batch, with its first jobs that are not done.
pub fn batch_json(status: &BatchStatus, undone: &[Undone]) -> Value {
    let status = status.into();
    json!(ShownBatch { status, undone })
}

/// Returns one entry of `list --json`.
pub fn status_json(status: &BatchStatus) -> Value {
    json!(Status::from(status))
}
