//! Describes the replies about finished jobs.

use serde_json::Value;
use utoipa::ToSchema;

use super::Step;

#[derive(ToSchema)]
pub(crate) struct FinishedJobs {
    /// The finished jobs.
    jobs: Vec<FinishedJob>,
    /// The value for `after` that returns the next page. Null on the last page.
    next: Option<String>,
}

#[derive(ToSchema)]
pub(crate) struct FinishedJob {
    /// The id of the job.
    id: String,
    /// The name of its type. Empty if the job could not be decoded.
    name: String,
    /// Its queue.
    queue: String,
    /// Its tags.
    tags: Vec<String>,
    /// `succeeded`, `discarded`, `cancelled` or `dead`.
    outcome: String,
    /// The reason of a dead letter.
    reason: Option<String>,
    /// The last error, or why it was discarded or cancelled.
    error: Option<String>,
    /// The id of its batch or workflow.
    batch: Option<String>,
    /// When it was enqueued.
    enqueued_at: Option<u64>,
    /// When it ended.
    ended_at: u64,
    /// Its last 32 attempts, the oldest first.
    attempts: Vec<Attempt>,
    /// Its steps and waits. A step's `value` is null if it was too large to keep.
    steps: Vec<Step>,
    /// The payload, if it is kept whole.
    payload: Value,
    /// The first 4 KiB of the payload as text, if it is not kept whole.
    payload_start: Option<String>,
    /// The size of the whole payload in bytes.
    payload_size: u64,
    /// The output of a job that has succeeded.
    output: Value,
    /// Why the payload or the output cannot be decoded.
    unreadable: Option<String>,
    /// Whether it can be enqueued again, which needs the whole payload.
    can_run_again: bool,
}

/// One attempt of a finished job. The runs before and after a wait are the same attempt.
#[derive(ToSchema)]
pub(crate) struct Attempt {
    /// The number of the attempt. It does not increase after a snooze or a wait.
    attempt: u32,
    /// `succeeded`, `discarded`, `cancelled`, `dead`, `retried`, `snoozed`, `released` or
    /// `lease_lost`.
    outcome: String,
    /// The worker, as `HOST:PID`.
    worker: String,
    /// When the handler was first called.
    started_at: u64,
    /// When the attempt ended.
    ended_at: u64,
    /// The error of the handler.
    error: Option<String>,
    /// What the handler has logged.
    log: Vec<LogLine>,
    /// The number of bytes that were cut from the log.
    log_cut: u64,
    /// How often the handler was called again after a wait.
    wakes: u32,
    /// Whether the attempt's last run ended by waiting, as for a signal.
    waiting: bool,
}

#[derive(ToSchema)]
pub(crate) struct LogLine {
    /// When it was logged.
    at: u64,
    /// `ERROR`, `WARN`, `INFO`, `DEBUG` or `TRACE`; `CUT` marks where lines were left out.
    level: String,
    /// The message, and then the fields as `name=value`. Cut after 4 KiB, and then ends with `…`.
    text: String,
}
