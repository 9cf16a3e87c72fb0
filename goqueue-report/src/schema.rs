//! The schemas of the few types of the core that reports contain. The core does not depend on
//! utoipa, so it cannot derive them itself.
//!
//! The tests of the HTTP API compare each reply with its schema, field by field.
#![expect(dead_code, reason = "only their schemas are used")]

use utoipa::ToSchema;

#[derive(Debug, ToSchema)]
pub struct Pause {
    /// When it began.
    since: u64,
    /// When it ends. Null or absent if only a resume ends it.
    until: Option<u64>,
    /// The reason that was given.
    reason: Option<String>,
    /// Who paused the queue.
    by: Option<String>,
}

/// Counts the jobs that a workflow's handlers have added while running. The workflow's own counts
/// do not include these jobs.
#[derive(Debug, ToSchema)]
pub struct FanOut {
    /// The sum of the other four counts.
    total: u64,
    /// Jobs that have succeeded.
    succeeded: u64,
    /// Jobs that have failed for good.
    dead: u64,
    /// Jobs that were cancelled, purged, or discarded by their handler.
    cancelled: u64,
    /// Jobs that have not ended.
    pending: u64,
}

/// The current run of a job.
#[derive(Debug, ToSchema)]
pub struct JobRun {
    /// The id of its worker.
    worker: String,
    /// The name of that worker's machine.
    host: String,
    /// The id of that worker's process.
    process: u32,
    /// When the run started.
    started_at: u64,
    /// How long it has lasted.
    running_for_ms: u64,
}

#[derive(Debug, ToSchema)]
pub struct Progress {
    /// The completed steps.
    done: u64,
    /// The total number of steps.
    total: u64,
    /// What the job is doing.
    text: String,
}

#[derive(Debug, ToSchema)]
pub struct FailedAttempt {
    /// The number of the attempt.
    attempt: u32,
    /// When it failed.
    at: u64,
    /// The error, cut after 1 KiB.
    error: String,
}

#[derive(Debug, ToSchema)]
pub struct LogLine {
    /// When it was logged.
    at: u64,
    /// `ERROR`, `WARN`, `INFO`, `DEBUG` or `TRACE`; `CUT` marks where lines were left out.
    level: String,
    /// The message, and then the fields as `name=value`. Cut after 4 KiB, and then ends with `…`.
    text: String,
}

#[derive(Debug, ToSchema)]
pub struct Waiter {
    /// Its id.
    id: String,
    /// Its queue.
    queue: String,
    /// The name of its type.
    name: String,
    /// When its wait times out.
    until: Option<u64>,
}

/// A group and its jobs. Those that are delayed, snoozed or wait for a retry do not count.
#[derive(Debug, ToSchema)]
pub struct Group {
    /// Its queue.
    queue: String,
    /// Its key.
    key: String,
    /// The jobs that count towards its concurrency: ready, running, or delayed by its rate, hold or
    /// budget.
    places: u64,
    /// The jobs that wait because its concurrency is used up.
    blocked: u64,
    /// Whether there are more jobs than were counted.
    has_more: bool,
    /// The `group_concurrency` of its next job. Null if no job was found.
    concurrency: Option<u32>,
    /// The `group_rate` of its next job.
    rate: Option<String>,
    /// Its hold, if it has one.
    hold: Option<GroupHold>,
    /// What it has spent of each budget of the queue.
    budgets: Vec<Budget>,
}

#[derive(Debug, ToSchema)]
pub struct GroupHold {
    /// When it began.
    since: u64,
    /// When it ends. Null if it lasts until the group is resumed.
    until: Option<u64>,
}

#[derive(Debug, ToSchema)]
pub struct Budget {
    /// The name of the limit.
    limit: String,
    /// The units that the group may spend, such as `1000000/30days`.
    budget: String,
    /// Whether that was set for this group alone.
    is_own: bool,
    /// How many of the spent units still count.
    used: u64,
    /// If a job did not get its units: when there is room for them.
    held_until: Option<u64>,
}
