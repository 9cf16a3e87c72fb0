//! The JSON output. The doc comments of its fields are the rows of `docs/src/json-output.md`. Those
//! of a type with a schema also describe the HTTP API, so they have to be true of both.
//!
//! Fields are added, never removed. Times are milliseconds since the Unix epoch, durations
//! milliseconds.

use std::{collections::BTreeMap, time::Duration};

use goqueue_core::select::{JobRun, SelectedJob, State};
use goqueue_core::{
    QueueName,
    driver::{Finding, JobInfo, QueueStats},
    schedule::ScheduleInfo,
    state::{FailedAttempt, JobDetails, JobStatus, PauseInfo, Progress, WorkerInfo},
};
use serde::Serialize;
use serde_json::value::RawValue;

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Queues {
    /// The queues that were asked for, or else all that have been used, sorted by name.
    pub queues: Vec<QueueLine>,
}

#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Queue))]
pub struct QueueLine {
    /// The name of the queue.
    pub queue: String,
    /// The jobs that are due.
    pub ready: u64,
    /// The jobs that are not due yet, including retries.
    pub scheduled: u64,
    /// The jobs under a lease.
    pub running: u64,
    /// The dead letters.
    pub dead: u64,
    /// How long the oldest ready job has been due.
    pub oldest_ready_ms: Option<u64>,
    /// The pause, if the queue is paused.
    #[cfg_attr(feature = "schema", schema(value_type = Option<crate::schema::Pause>))]
    pub paused: Option<PauseInfo>,
}

impl QueueLine {
    pub fn new(queue: impl Into<String>, stats: &QueueStats, paused: Option<PauseInfo>) -> Self {
        Self {
            queue: queue.into(),
            ready: stats.ready,
            scheduled: stats.scheduled,
            running: stats.running,
            dead: stats.dead,
            oldest_ready_ms: stats.oldest_ready.map(millis),
            paused,
        }
    }
}

/// One update of `stats --watch --json`.
#[derive(Debug, Clone, Default, Serialize)]
pub struct StatsUpdate {
    /// When the counts were taken, by the clock of the machine that runs the command.
    pub at: u64,
    /// Why this update has no counts.
    pub error: Option<String>,
    /// The given queues, or all. Empty after an error.
    pub queues: Vec<WatchedQueue>,
}

#[derive(Debug, Clone, Serialize)]
pub struct WatchedQueue {
    #[serde(flatten)]
    pub line: QueueLine,
    /// The change of `ready` per second, averaged over at most 30 seconds. It is negative while
    /// `ready` falls, and null while `ready` is only an estimate.
    pub ready_per_second: Option<f64>,
    /// The change of `dead`, per minute.
    pub dead_per_minute: Option<f64>,
    /// Which of `"ready"`, `"scheduled"` and `"running"` are
    /// [estimates](operating.md#estimated-counts). Empty with `--exact`.
    pub estimated: Vec<String>,
}

impl WatchedQueue {
    pub fn is_estimated(&self, state: &str) -> bool {
        self.estimated.iter().any(|estimated| estimated == state)
    }

    /// Returns what to print before the count of a state: `~` for an estimate.
    pub fn sign(&self, state: &str) -> &'static str {
        if self.is_estimated(state) { "~" } else { "" }
    }
}

impl From<QueueLine> for WatchedQueue {
    fn from(line: QueueLine) -> Self {
        Self {
            line,
            ready_per_second: None,
            dead_per_minute: None,
            estimated: Vec::new(),
        }
    }
}

/// The content of a stored job.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Content {
    /// The name of the job's type.
    pub name: Option<String>,
    /// When it was enqueued, by the producer's clock.
    pub enqueued_at: Option<u64>,
    /// Its own limit of attempts, if it has one.
    pub max_attempts: Option<u32>,
    /// Its own timeout, if it has one.
    pub timeout_ms: Option<u64>,
    /// Its ordering key.
    pub ordering_key: Option<String>,
    /// Its unique key.
    pub unique_key: Option<String>,
    /// Its tags.
    pub tags: Vec<String>,
    /// The id of its batch or workflow. For a job of a fan-out, that of the workflow. Absent if it
    /// belongs to neither.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = String, required = false))]
    pub batch: Option<goqueue_core::BatchId>,
    /// Its headers, by name.
    pub headers: BTreeMap<String, String>,
    /// Its payload.
    #[cfg_attr(feature = "schema", schema(value_type = Value))]
    pub payload: Option<Box<RawValue>>,
    /// Why the job cannot be decoded, or its payload cannot be decrypted.
    pub unreadable: Option<String>,
    /// The stored bytes as text, if they cannot be decoded.
    pub body: Option<String>,
}

#[derive(Debug, Serialize)]
pub struct Peek {
    pub queue: String,
    pub state: String,
    pub jobs: Vec<Job>,
    pub next: Option<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Job {
    /// The id of the job.
    pub id: String,
    /// The deliveries so far.
    pub attempts: u32,
    /// The time until it is due, or for a running job until its lease expires.
    pub due_in_ms: u64,
    /// The error of its last run.
    pub last_error: Option<String>,
    #[serde(flatten)]
    pub content: Content,
}

/// A job that is waiting or running.
#[derive(Debug, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = LiveJob))]
pub struct Row {
    /// Only in a list: its queue.
    #[cfg_attr(feature = "schema", schema(value_type = String, required = false))]
    pub queue: QueueName,
    /// Only in a list: `ready`, `scheduled`, `retrying` or `running`.
    #[cfg_attr(feature = "schema", schema(value_type = String, required = false))]
    pub state: State,
    /// Only in a list: the worker and start time of a running job. Absent until the worker's next
    /// report, for up to 15 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = crate::schema::JobRun, required = false))]
    pub run: Option<JobRun>,
    #[serde(flatten)]
    #[cfg_attr(feature = "schema", schema(inline))]
    pub job: Job,
}

impl Row {
    /// Returns `None` for a dead letter.
    pub fn of(found: &SelectedJob, shown: impl FnOnce(&JobInfo) -> Job) -> Option<Self> {
        Some(Self {
            queue: found.queue().clone(),
            state: found.state(),
            run: found.run().cloned(),
            job: shown(found.live()?),
        })
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Jobs))]
pub struct Rows<'a> {
    /// The queue, or `*` for all queues.
    pub queue: &'a str,
    /// The state that was asked for.
    pub state: &'a str,
    /// The jobs of each queue and state. Jobs of the same priority are listed in the order in which
    /// they will run. Running jobs are sorted by the end of their leases.
    pub jobs: Vec<Row>,
    /// The value for `after` that returns the next page. Null on the last page.
    pub next: Option<String>,
}

/// One job, as `goqueue show` prints it.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Shown {
    /// The id of the job.
    pub id: String,
    /// Its queue.
    pub queue: String,
    /// `waiting`, `running`, `done`, `cancelled`, `discarded: ` and the reason, or `dead: ` and the
    /// error. On SQS it is `not finished` until there is an outcome.
    pub status: String,
    /// The stored job. Null if it has ended, and on SQS.
    #[cfg_attr(feature = "schema", schema(value_type = Option<Row>))]
    pub job: Option<Job>,
}

/// One job, together with the data that the state store holds about it.
#[derive(Debug, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Job))]
pub struct Detailed {
    #[serde(flatten)]
    #[cfg_attr(feature = "schema", schema(inline))]
    pub shown: Shown,
    /// `ready`, `scheduled`, `retrying`, `running` or `dead`. Null if the job is neither in a queue
    /// nor a dead letter. On SQS, it is also null for an unfinished job.
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    pub state: Option<State>,
    /// The worker and start time of a running job. Absent until the worker's next report, for up to
    /// 15 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = crate::schema::JobRun, required = false))]
    pub run: Option<JobRun>,
    /// The name of the job's type. A tracked job keeps it after ending.
    pub name: Option<String>,
    /// What a tracked job that runs or waits has last reported.
    #[cfg_attr(feature = "schema", schema(value_type = Option<crate::schema::Progress>))]
    pub progress: Option<Progress>,
    /// The output of a tracked job that has succeeded.
    #[cfg_attr(feature = "schema", schema(value_type = Value))]
    pub output: Option<Box<RawValue>>,
    /// Why the output cannot be decoded, for example because its encryption key is not configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreadable_output: Option<String>,
    /// Up to ten earlier attempts, the oldest first.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<crate::schema::FailedAttempt>))]
    pub errors: Vec<FailedAttempt>,
    /// The steps and waits of a job that is live or dead, in order.
    pub steps: Vec<super::steps::Step>,
    /// The key of a live job's group.
    pub group: Option<String>,
    /// Why a waiting job is not running. Each has a `reason`, such as `paused`, and the fields of
    /// that reason. Empty on SQS.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<Value>, required = false))]
    pub reasons: Vec<goqueue_core::backlog::Reason>,
    /// What else to do if a plain retry is not enough. That is so if the job's parent is dead, or
    /// if one of the job's waits has timed out and a retry would get this stored timeout again.
    /// Absent if there is no advice.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<super::advice::Advice>,
}

impl Detailed {
    pub fn new(shown: Shown, status: &JobStatus, details: JobDetails) -> Self {
        let name = shown.job.as_ref().and_then(|job| job.content.name.clone());
        Self {
            shown,
            state: matches!(status, JobStatus::Dead { .. }).then_some(State::Dead),
            run: None,
            name: name.or(details.name),
            progress: match status {
                JobStatus::Running(progress) => progress.clone(),
                JobStatus::Waiting => details.progress,
                _ => None,
            },
            output: details.output,
            unreadable_output: details
                .unreadable_output
                .map(|error| format!("failed to decode output: {error}")),
            errors: details.errors,
            steps: Vec::new(),
            group: None,
            reasons: Vec::new(),
            advice: Vec::new(),
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Workers {
    /// The running workers, sorted by host.
    pub workers: Vec<WorkerInfo>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Schedules {
    /// The schedules, sorted by name.
    pub schedules: Vec<ScheduleLine>,
    /// The value for `after` that returns the next page. Null on the last page.
    pub next: Option<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Schedule))]
pub struct ScheduleLine {
    /// The name of the schedule.
    pub name: String,
    /// Either its cron expression with the time zone, or its interval. Its start and its end
    /// follow.
    pub schedule: String,
    /// The time before which it does not run.
    pub starts_at: Option<u64>,
    /// The time after which it does not run.
    pub ends_at: Option<u64>,
    /// Which missed runs it makes up: `latest`, `none`, or a maximum number.
    pub catch_up: String,
    /// What it does while its last job has not ended: `skip`, `queue` or `allow`.
    pub overlap: &'static str,
    /// Whether it is paused.
    pub paused: bool,
    /// When it runs next. Null while it is paused, and when it has no runs left.
    pub next: Option<u64>,
    /// The time of its last job.
    pub last: Option<u64>,
    /// The id of its last job.
    pub last_job: Option<String>,
    /// How many runs were skipped because no worker was running, it was paused, the previous job had not ended, or
    /// the job's unique key was taken.
    pub skipped: u64,
    /// The name of its jobs if it was set at run time. Null for a schedule declared in code.
    pub job_name: Option<String>,
    /// The queue of its jobs if it was set at run time. Null for a schedule declared in code.
    pub queue: Option<String>,
}

impl ScheduleLine {
    pub fn new(info: &ScheduleInfo) -> Self {
        let since_epoch = |time: std::time::SystemTime| {
            Some(millis(time.duration_since(std::time::UNIX_EPOCH).ok()?))
        };

        Self {
            name: info.name.clone(),
            schedule: info.schedule.to_string(),
            starts_at: info.schedule.start().and_then(since_epoch),
            ends_at: info.schedule.end().and_then(since_epoch),
            catch_up: info.schedule.catch_up_text(),
            overlap: info.schedule.overlap_text(),
            paused: info.is_paused,
            next: info.next,
            last: info.last_run,
            last_job: info.last_job.as_ref().map(|(_, id)| id.to_string()),
            skipped: info.skipped,
            job_name: info.job.as_ref().map(|job| job.name.clone()),
            queue: info.job.as_ref().map(|job| job.queue.to_string()),
        }
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct DeadLetters {
    /// The queue, or `*` for all queues.
    pub queue: String,
    /// The dead letters of each queue, the oldest job first.
    pub dead_letters: Vec<DeadLetter>,
    /// The value for `after` that returns the next page. Null on the last page.
    pub next: Option<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct DeadLetter {
    /// The id of the job.
    pub id: String,
    /// Its queue.
    pub queue: String,
    /// `exhausted`, `permanent`, `worker_lost`, `unknown_job` or `undecodable`.
    pub reason: &'static str,
    /// The last error.
    pub error: String,
    /// The number of its deliveries.
    pub attempts: u32,
    /// When it became a dead letter.
    pub died_at: u64,
    #[serde(flatten)]
    pub content: Content,
}

#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Enqueued {
    /// The id of the stored job, or with `duplicate` that of the existing one.
    pub id: String,
    /// The queue.
    pub queue: String,
    /// Whether nothing was stored because the unique key, or a request's `Idempotency-Key`, is
    /// taken.
    pub duplicate: bool,
}

/// The result of retrying or deleting dead letters.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Changed {
    /// The queue.
    pub queue: String,
    /// The number of jobs that were selected.
    pub matched: u64,
    /// How many of the selected jobs were changed.
    pub done: u64,
    /// Always false.
    pub dry_run: bool,
    /// Always false.
    pub interrupted: bool,
}

#[derive(Debug, Serialize)]
pub struct Purged {
    /// The queue.
    pub queue: String,
    /// The number of deleted jobs.
    pub done: u64,
}

#[derive(Debug, Serialize)]
pub struct Doctor<'a> {
    /// The URL of the backend, without credentials.
    pub driver: String,
    /// The results of all checks.
    pub findings: Vec<FindingLine<'a>>,
}

#[derive(Debug, Serialize)]
pub struct FindingLine<'a> {
    /// The subject of the check.
    pub check: &'a str,
    /// `good`, `unknown`, `warning` or `problem`.
    pub status: &'static str,
    /// The result.
    pub found: &'a str,
    /// How to fix it.
    pub fix: Option<&'a str>,
}

impl<'a> FindingLine<'a> {
    pub fn new(finding: &'a Finding) -> Self {
        Self {
            check: finding.check,
            status: finding.status.as_str(),
            found: &finding.found,
            fix: finding.fix.as_deref(),
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Settings {
    /// Every setting that is in force.
    pub settings: Vec<SettingLine>,
}

#[derive(Debug, Serialize)]
pub struct SettingLine {
    /// The key, as in the file.
    pub key: String,
    /// The value, or `***` for a secret.
    pub value: String,
    /// The file, variable or argument that set it. Null for a default.
    pub source: Option<String>,
}

pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
