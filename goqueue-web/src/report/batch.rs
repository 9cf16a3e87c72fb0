//! Batches and workflows as JSON.

use goqueue_core::{BatchStatus, workflow::NodeStatus};
use serde_json::{Value, json};

/// Returns what `show --json` prints. Only a workflow has `jobs`.
pub fn shown_json(status: &BatchStatus, jobs: Option<&[NodeStatus]>) -> Value {
    let mut shown = status_json(status);
    if let Some(jobs) = jobs {
        shown["jobs"] = jobs.iter().map(job_json).collect();
    }
    shown
}

/// Returns one entry of `list --json`.
pub fn status_json(status: &BatchStatus) -> Value {
    json!({
        "id": status.id,
        "name": status.name,
        "key": status.key,
        "tags": status.tags,
        "state": status.state,
        "incomplete": status.is_incomplete,
        "total": status.total,
        "pending": status.pending,
        "succeeded": status.succeeded,
        "dead": status.dead,
        "cancelled": status.cancelled,
        "skipped": status.skipped,
        "duplicates": status.duplicates,
        "created_at": status.created_at,
        "ended_at": status.ended_at,
    })
}

fn job_json(job: &NodeStatus) -> Value {
    json!({
        "name": job.name,
        "id": job.id,
        "queue": job.queue,
        "state": job.state.to_string(),
        "duplicate": job.is_duplicate,
        "after": job.after,
        "after_end": job.after_end,
        "batch": job.batch,
    })
}
