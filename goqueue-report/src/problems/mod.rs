//! Finds the problems that need an operator. The first page of the dashboard, `goqueue queues`,
//! `goqueue doctor` and the gauge `goqueue_problems` all show the result of `find`.
//!
//! There is one symptom: work is due, and does not succeed. `failing` looks for it in each job
//! name, `waiting` in each queue, `schedules` in each schedule and `log` in each consumer group.
//! Each then looks for an explanation, and reports the facts if none fits. Work with a cause that
//! is already reported joins that problem.
//!
//! All evidence is in the backend, so a command that runs once finds the same as a dashboard that
//! has been watching.

mod backend;
mod cuts;
mod deaths;
mod evidence;
mod failing;
mod gauge;
mod growth;
mod hangs;
#[cfg(feature = "log")]
pub mod log;
#[cfg(not(feature = "log"))]
#[path = "no_log.rs"]
mod log;
mod overview;
mod progress;
mod schedules;
mod waiting;

use std::{collections::BTreeMap, time::Duration};

use goqueue_core::{
    JobId, Queue, QueueName, Result, backlog::Backlog, history::History, select::JobRun,
};
use serde::Serialize;
use tokio::time::timeout;

use self::{evidence::Evidence, hangs::Hangs};
pub use self::{
    gauge::{ProblemCounts, ProblemGauge},
    log::LogSource,
    overview::{Overview, QueueRow},
};
use super::{can_page, human::plain, json::QueueLine};
use crate::causes::{CauseKey, Causes};

/// For how many milliseconds work may be due while nothing succeeds.
const PATIENCE: u64 = 90_000;
/// The step of the history, in milliseconds.
const MINUTE: u64 = 60_000;
/// Workers report at this interval, in milliseconds.
const REPORT_DELAY: u64 = 15_000;
/// Fewer failures at once may be chance.
const FAILURES: u64 = 5;
/// The time limit of the search. After it, the problems found so far are reported.
const SEARCH_TIME: Duration = Duration::from_secs(10);
/// How many lines a problem has about other work with the same cause.
const MAX_ALSO: usize = 5;

/// Every value of [`Problem::kind`].
const KINDS: [&str; 10] = [
    "failing",
    "stalled",
    "no_worker",
    "growing",
    "dead_letters",
    "schedules",
    "dead_messages",
    "no_subscriber",
    "backend_full",
    "backend_refuses",
];

/// What is wrong, and what could not be checked.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Problems {
    /// The [problems](troubleshooting.md#problems) that need an operator.
    pub problems: Vec<Problem>,
    /// The errors that have prevented a check. If there is one, `problems` may be incomplete.
    pub unchecked: Vec<String>,
    /// What cannot be checked although no call has failed, for example because this backend does
    /// not support the check.
    pub blind_spots: Vec<String>,
    /// What is left of the past and needs no operator: the retries after an outage, and schedules
    /// that were removed from the code.
    #[serde(skip)]
    pub leftovers: Vec<Problem>,
}

#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Problem {
    /// `failing`, `stalled`, `no_worker`, `growing`, `dead_letters`, `schedules`, `dead_messages`,
    /// `no_subscriber`, `backend_full` or `backend_refuses`.
    pub kind: &'static str,
    /// The queue, if the problem concerns a single one.
    pub queue: Option<String>,
    /// All queues that it concerns.
    pub queues: Vec<String>,
    /// What is wrong.
    pub title: String,
    /// Its cause, as far as that is known.
    pub cause: String,
    /// What else has the same cause.
    pub also: Vec<String>,
    /// How to fix it.
    pub fix: String,
    /// The runs that do not end, the longest first. Empty unless `kind` is `stalled` or
    /// `schedules`.
    pub runs: Vec<LongRun>,
    #[serde(skip)]
    pub cure: Cure,
    /// The names of the jobs that fail, so that their dead letters and schedules can join it.
    #[serde(skip)]
    names: Vec<String>,
    /// Whether its cause ends workers, so that all their other work suffers too.
    #[serde(skip)]
    ends_workers: bool,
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
pub enum Cure {
    /// Runs the jobs with this cause now.
    RunNow(CauseKey),
    /// Stops the [runs](Problem::runs).
    StopRuns,
    Backend,
    Failures,
    Workers,
    Schedules,
    ReadyJobs,
    Job(JobId),
    /// The dead letters in this topic of the log.
    DeadMessages(String),
    Log,
}

impl Problem {
    fn new(kind: &'static str, title: String, cause: String, fix: String, cure: Cure) -> Self {
        Self {
            kind,
            queue: None,
            queues: Vec::new(),
            title,
            cause,
            also: Vec::new(),
            fix,
            runs: Vec::new(),
            cure,
            names: Vec::new(),
            ends_workers: false,
        }
    }

    fn in_queue(mut self, queue: &str) -> Self {
        self.add_queue(queue);
        self
    }

    fn add_queue(&mut self, queue: &str) {
        if !self.concerns(queue) {
            self.queues.push(queue.into());
        }
        self.queue = (self.queues.len() == 1).then(|| queue.into());
    }

    /// Mentions other work with the same cause.
    fn add_also(&mut self, text: String) {
        if self.also.len() < MAX_ALSO {
            self.also.push(text);
        } else if self.also.len() == MAX_ALSO {
            self.also.push("there is more with the same cause".into());
        }
    }

    /// Adds a later problem with the same cause.
    fn join(&mut self, other: Self) {
        for queue in &other.queues {
            self.add_queue(queue);
        }
        self.add_also(other.title);
        self.names.extend(other.names);
    }

    pub fn concerns(&self, queue: &str) -> bool {
        self.queues.iter().any(|own| own == queue)
    }

    /// Returns whether this problem explains why the jobs with this name fail.
    fn explains(&self, queue: &str, name: &str) -> bool {
        self.concerns(queue) && self.names.iter().any(|own| progress::covers(own, name))
    }

    /// Returns the title, the cause and the other affected work on one line.
    pub fn text(&self) -> String {
        let also = String::from_iter(self.also.iter().map(|text| format!("; {text}")));
        plain(&format!("{}: {}{also}", self.title, self.cause))
    }
}

impl Problems {
    /// Notes an error, so that the other checks go on.
    fn unless_failed<T>(&mut self, what: &str, result: Result<T>) -> Option<T> {
        let note = |error| self.unchecked.push(format!("failed to {what}: {error}"));
        result.map_err(note).ok()
    }
}

/// The state of the queues. The caller reads it, since it needs most of it for its own table too.
#[derive(Debug)]
pub struct Observed<'a> {
    pub lines: Vec<&'a QueueLine>,
    /// The backlogs of the queues that have ready jobs.
    pub backlogs: &'a BTreeMap<String, Backlog>,
    pub causes: &'a Causes,
    /// `None` without a state store.
    pub last_hour: Option<&'a Result<History>>,
    pub log: &'a Problems,
}

/// Returns all problems. Lists further jobs only for queues that show the symptom.
pub async fn find(queue: &Queue, seen: &Observed<'_>) -> Problems {
    let mut found = Problems {
        blind_spots: blind_spots(queue, seen.causes),
        ..Problems::default()
    };
    if let Some(error) = &seen.causes.error {
        let error = format!("failed to read the failures: {error}");
        found.unchecked.push(error);
    }

    // Boxed, so that it does not enlarge the future of every request.
    let search = Box::pin(search(queue, seen, &mut found));
    if timeout(SEARCH_TIME, search).await.is_err() {
        let error = format!("timed out checking the jobs after {SEARCH_TIME:?}");
        found.unchecked.push(error);
    }

    if can_page(queue) {
        deaths::find(seen.causes, &mut found);
    } else {
        found.problems.extend(deaths::by_count(&seen.lines));
    }

    found.problems.extend_from_slice(&seen.log.problems);
    found.unchecked.extend_from_slice(&seen.log.unchecked);
    found.blind_spots.extend_from_slice(&seen.log.blind_spots);

    backend::absorb_symptoms(&mut found);
    found
}

async fn search(queue: &Queue, seen: &Observed<'_>, found: &mut Problems) {
    // Workers cannot even report themselves then, so all further evidence would mislead.
    if backend::find(queue, found).await.is_break() {
        return;
    }

    let evidence = Evidence::read(queue, seen, found).await;
    if seen.last_hour.is_none() {
        return failing::find(&evidence, found).await;
    }
    // Without the reports of the workers, all work would seem abandoned.
    if !evidence.has_reports {
        return;
    }

    // The order matters: a later check adds its findings to an earlier problem with the same cause.
    let mut hangs = Hangs::default();
    failing::find(&evidence, found).await;
    waiting::find(&evidence, &mut hangs, found).await;
    schedules::find(&evidence, &mut hangs, found).await;
    hangs::find(&evidence, &mut hangs, found).await;
    found
        .problems
        .extend(hangs.into_problems(&evidence.running_so_far()));
    growth::find(&evidence, found).await;
}

fn blind_spots(queue: &Queue, causes: &Causes) -> Vec<String> {
    let mut spots = Vec::new();
    if queue.state_store().is_none() {
        spots.push("without a state store, only dead letters are checked".into());
    } else if !can_page(queue) {
        spots.push(
            "this backend cannot show how long jobs have waited, which ones hang, or why a \
             schedule is held up"
                .into(),
        );
    } else if !causes.partly_checked.is_empty() {
        spots.push(format!(
            "only the scheduled jobs that are due first were checked in `{}`",
            causes.partly_checked.join("`, `")
        ));
    }

    spots
}
