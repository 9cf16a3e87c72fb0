//! Finds what needs an operator. The first page, `goqueue doctor` and `goqueue queues` all show the result of `find`.
//!
//! Nothing here keeps state between two calls, so a command that runs once finds the same as a dashboard that has been watching.

mod failing;
pub(crate) mod log;
mod overview;
mod waiting;

use std::collections::BTreeMap;

use goqueue_core::{
    JobId, Queue, QueueName, backlog::Backlog, history::History, schedule::HeldUp, select::JobRun,
};
use serde::Serialize;

pub use self::overview::{Overview, QueueRow};
use super::{
    human::{age, counted, plain},
    json::QueueLine,
};
use crate::causes::{CauseKey, Causes};

/// For how many milliseconds jobs and messages may wait while nothing happens.
const PATIENCE: u64 = 90_000;

/// What is wrong, and what could not be checked.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Problems {
    /// The [problems](troubleshooting.md#problems) that need an operator.
    pub problems: Vec<Problem>,
    /// The errors that have prevented a check. If there is one, `problems` may be incomplete.
    pub unchecked: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Problem {
    /// `failing`, `stalled`, `no_worker`, `dead_letters`, `schedules`, `dead_messages` or `no_subscriber`.
    pub kind: &'static str,
    /// The queue, if the problem concerns a single one.
    pub queue: Option<String>,
    /// What is wrong.
    pub title: String,
    /// Its cause, as far as that is known.
    pub cause: String,
    /// How to fix it.
    pub fix: String,
    /// The runs that keep other jobs waiting, the longest first. Empty unless `kind` is `stalled`.
    pub runs: Vec<LongRun>,
    #[serde(skip)]
    pub(crate) cure: Cure,
}

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct LongRun {
    /// The id of the job.
    pub id: JobId,
    /// Its queue.
    pub queue: QueueName,
    /// The name of its type.
    pub name: String,
    /// Its worker and start time.
    pub run: JobRun,
}

/// What the dashboard offers for a problem.
#[derive(Clone, Debug)]
pub(crate) enum Cure {
    /// Runs the jobs with this cause now.
    RunNow(CauseKey),
    /// Stops the [runs](Problem::runs).
    StopRuns,
    Failures,
    Workers,
    ReadyJobs,
    Job(JobId),
    /// The dead letters in this topic of the log.
    DeadMessages(String),
    Log,
}

impl Problem {
    /// Returns the title and the cause on one line.
    pub fn text(&self) -> String {
        plain(&format!("{}: {}", self.title, self.cause))
    }
}

/// The state of the queues. The caller reads it, since it needs most of it for its own table too.
pub(crate) struct Observed<'a> {
    pub(crate) lines: Vec<&'a QueueLine>,
    /// Of the queues that have waiting jobs.
    pub(crate) backlogs: &'a BTreeMap<String, Backlog>,
    pub(crate) held_up: &'a [HeldUp],
    pub(crate) causes: &'a Causes,
    /// `None` without a state store.
    pub(crate) last_hour: Option<&'a goqueue_core::Result<History>>,
    pub(crate) log: &'a Problems,
}

impl Observed<'_> {
    fn history(&self) -> Option<&History> {
        self.last_hour?.as_ref().ok()
    }
}

/// Returns all problems. Makes further calls only for queues whose jobs wait.
pub(crate) async fn find(queue: &Queue, seen: &Observed<'_>) -> Problems {
    let mut found = Problems::default();
    found.problems.extend(failing::retries(seen));
    waiting::find(queue, seen, &mut found).await;
    found.problems.extend(failing::deaths(seen.causes));
    found.problems.extend(seen.held_up.iter().map(held_up));
    found.problems.extend_from_slice(&seen.log.problems);
    if let Some(error) = &seen.causes.error {
        found
            .unchecked
            .push(format!("failed to read the failures: {error}"));
    }
    if let Some(Err(error)) = seen.last_hour {
        found
            .unchecked
            .push(format!("failed to read the history: {error}"));
    }
    found.unchecked.extend_from_slice(&seen.log.unchecked);
    found
}

/// Describes a schedule whose last job waits for a retry.
fn held_up(held: &HeldUp) -> Problem {
    let HeldUp { queue, job, .. } = held;
    Problem {
        kind: "schedules",
        queue: Some(queue.to_string()),
        title: format!("schedule `{}` skips its times", held.schedule),
        cause: format!(
            "its job {job} has failed after {}, and is retried in {}",
            counted(held.attempts.into(), "attempt"),
            age(held.retry_in)
        ),
        fix: format!(
            "read the error with `goqueue show {queue} {job}`, then run the job now or cancel it"
        ),
        runs: Vec::new(),
        cure: Cure::Job(*job),
    }
}

/// Returns whether a row of the history has the runs of a job. Those of a handler for a pattern are counted under that pattern.
fn is_row_of(row: &goqueue_core::history::JobRuns, queue: &str, name: &str) -> bool {
    let covers = |own: &str| match own.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => own == name,
    };
    row.queue.as_ref().is_some_and(|own| own.as_str() == queue)
        && row.name.as_deref().is_some_and(covers)
}
