//! Which worker runs a job, and since when. Workers put this into the reports that they write
//! anyway, so a job pays no call for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::info::{MORE_SCHEDULES, WorkerInfo};
use crate::{
    driver::{JobInfo, JobState},
    error::Result,
    job::{Envelope, JobId, JobOptions, QueueName, RunOptions},
    queue::Queue,
    store::millis,
    worker::Shared,
};

/// The most jobs in one report. They fit into its record beside the job names.
const MOST: usize = 250;

/// The current run of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct JobRun {
    /// The id of its worker.
    pub worker: String,
    /// The name of that worker's machine.
    pub host: String,
    /// The id of that worker's process.
    pub process: u32,
    /// When the run started, in milliseconds since the Unix epoch, by the backend's clock.
    pub started_at: u64,
    /// How long it had lasted when it was read, in milliseconds.
    pub running_for_ms: u64,
    /// For how many milliseconds it had not advanced: since its [progress] last changed, or one of
    /// its steps ended. `None` if neither has happened in this run.
    ///
    /// [progress]: crate::JobContext::progress
    #[serde(skip)]
    pub idle_for_ms: Option<u64>,
    /// Whether its handler waits in its slot for another job, as with
    /// [`result`](crate::JobRef::result).
    #[serde(skip)]
    pub awaits_job: bool,
}

impl JobRun {
    /// Returns how long it had lasted when it was read.
    #[must_use]
    pub fn running_for(&self) -> Duration {
        Duration::from_millis(self.running_for_ms)
    }

    /// Returns how long ago it last advanced, or else started.
    #[must_use]
    pub fn idle_for(&self) -> Duration {
        Duration::from_millis(self.idle_for_ms.unwrap_or(self.running_for_ms))
    }
}

/// A job in the report of a worker: its id, its attempt, and for how many milliseconds it had run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReportedRun(JobId, u32, u64);

/// The activity of a [`ReportedRun`]: its position in the report, for how many milliseconds it had
/// not advanced, and whether it waited for another job. It is apart from the run, since earlier
/// releases could not read a longer tuple.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReportedActivity(usize, Option<u64>, bool);

/// Returns the jobs of a worker that have run longest, and the activity of those that show any.
pub(super) fn longest(shared: &Shared) -> (Vec<ReportedRun>, Vec<ReportedActivity>) {
    let mut jobs = shared.running.matching(|_| true);
    let now = Instant::now();
    let since = |time| millis(now.saturating_duration_since(time));
    jobs.sort_by_key(|job| job.started);

    let mut runs = Vec::new();
    let mut activities = Vec::new();
    for (at, job) in jobs.iter().take(MOST).enumerate() {
        runs.push(ReportedRun(
            job.lease().id,
            job.attempt(),
            since(job.started),
        ));
        if let Some(activity) = job.activity() {
            let idle = activity.advanced_at.map(since);
            activities.push(ReportedActivity(at, idle, activity.awaits_job));
        }
    }

    (runs, activities)
}

/// The job types in the build of one worker.
#[derive(Clone, Debug)]
struct Build {
    started_at: u64,
    queues: Vec<QueueName>,
    types: BTreeMap<String, RunOptions>,
}

/// The running workers and their jobs, from [`Queue::fleet`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Fleet {
    /// The workers that run now, by machine.
    pub workers: Vec<WorkerInfo>,
    /// When this was read, in milliseconds since the Unix epoch, by the backend's clock.
    pub read_at: u64,
    /// The names of jobs that have waited for a minute or more, since no worker has a handler for
    /// them.
    pub without_handler: BTreeSet<String>,
    /// The names of jobs that have waited for a minute or more, since no worker has been able to
    /// read their payloads. Each has one of the errors.
    pub unreadable: BTreeMap<String, String>,
    /// The last reports of workers that have ended without a shutdown. Each stays until a new
    /// worker takes its place.
    pub lost: Vec<WorkerInfo>,
    runs: BTreeMap<(JobId, u32), JobRun>,
    suspects: BTreeSet<JobId>,
    schedules: BTreeSet<String>,
    builds: Vec<Build>,
}

impl Fleet {
    /// Returns the run of a job, if its worker has reported it.
    #[must_use]
    pub fn run_of(&self, job: &JobInfo) -> Option<JobRun> {
        let run = self.runs.get(&(job.id, job.attempts));
        run.filter(|_| job.state == JobState::Running).cloned()
    }

    /// Returns all reported runs. Each worker reports the 250 jobs that it has run longest.
    pub fn runs(&self) -> impl Iterator<Item = &JobRun> {
        self.runs.values()
    }

    /// Returns the attempts, the timeout and the retry policy of a job, without the defaults of its
    /// worker.
    ///
    /// Those from the job's type are as the newest worker of its queue
    /// [declares](crate::Job::declared_options) them. Without such a worker, they are as stored.
    #[must_use]
    pub fn options_of(&self, job: &Envelope) -> JobOptions {
        let newest = self
            .builds
            .iter()
            .filter(|build| build.queues.contains(&job.queue))
            .filter_map(|build| Some((build.started_at, build.types.get(&job.name)?)))
            .max_by_key(|(started_at, _)| *started_at);

        let of_type = newest.map(|(_, options)| options.into_options());
        job.options_of_runs(of_type).into_options()
    }

    /// Returns whether a worker has recently put off this job, because it has lost
    /// [several workers](crate::WorkerBuilder::max_lost_workers) and has to wait for its turn.
    /// Each worker reports up to 100 such jobs.
    #[must_use]
    pub fn is_waiting_suspect(&self, job: JobId) -> bool {
        self.suspects.contains(&job)
    }

    /// Returns whether a running worker may declare the schedule with this name.
    #[must_use]
    pub fn may_declare(&self, schedule: &str) -> bool {
        self.schedules.contains(schedule) || self.schedules.contains(MORE_SCHEDULES)
    }

    /// Returns when a lost worker that declares this schedule has last reported.
    #[doc(hidden)]
    #[must_use]
    pub fn lost_with_schedule(&self, schedule: &str) -> Option<u64> {
        let declares = |worker: &&WorkerInfo| {
            let mut own = worker.internal.schedules.iter();
            own.any(|name| name == schedule)
        };
        let lost = self.lost.iter().filter(declares);
        lost.map(|worker| worker.reported_at).max()
    }
}

impl Queue {
    /// Returns the workers of this backend, together with the runs in their last reports.
    ///
    /// Each worker reports itself every 15 seconds, for the first time after five. One that was
    /// killed counts as lost after a minute, or later if it was dormant (`worker.idle_poll`).
    ///
    /// # Errors
    /// [`Error::Unsupported`](crate::Error::Unsupported) if the backend has no state store and
    /// `state.url` is not set, or the error of the backend.
    #[doc(alias("ProcessSet", "getWorkers"))]
    pub async fn fleet(&self) -> Result<Fleet> {
        let (mut workers, now) = self.all_worker_reports().await?;
        let lost = Vec::from_iter(workers.extract_if(.., |worker| worker.is_lost(now)));

        let lacking = workers
            .iter_mut()
            .flat_map(|worker| mem::take(&mut worker.internal.lacks));
        let mut without_handler = BTreeSet::from_iter(lacking);
        without_handler.retain(|name| {
            workers
                .iter()
                .all(|worker| !worker.internal.handles.contains(name))
        });

        // A job that was released keeps its attempt, so the newest report counts.
        let mut by_report = Vec::from_iter(&mut workers);
        by_report.sort_by_key(|worker| worker.reported_at);

        let mut runs = BTreeMap::new();
        let mut suspects = BTreeSet::new();
        let mut schedules = BTreeSet::new();
        let mut unreadable = BTreeMap::new();
        let mut builds = Vec::new();

        for worker in by_report {
            // Taken out, so that it is not printed with the worker.
            let mut internal = mem::take(&mut worker.internal);
            builds.push(Build {
                started_at: worker.started_at,
                queues: worker.queues.clone(),
                types: internal.types,
            });
            unreadable.append(&mut internal.unreadable);
            suspects.extend(internal.suspects);
            schedules.extend(internal.schedules);

            let mut activities = internal.activities.into_iter().peekable();
            for (at, ReportedRun(id, attempt, lasted)) in internal.jobs.into_iter().enumerate() {
                let ReportedActivity(_, idle, awaits_job) = activities
                    .next_if(|activity| activity.0 == at)
                    .unwrap_or(ReportedActivity(at, None, false));
                let since_report = now.saturating_sub(worker.reported_at);

                let started_at = worker.reported_at.saturating_sub(lasted);
                let run = JobRun {
                    worker: worker.id.clone(),
                    host: worker.host.clone(),
                    process: worker.process,
                    started_at,
                    running_for_ms: now.saturating_sub(started_at),
                    idle_for_ms: idle.map(|idle| idle.saturating_add(since_report)),
                    awaits_job,
                };
                runs.insert((id, attempt), run);
            }
        }

        Ok(Fleet {
            workers,
            read_at: now,
            without_handler,
            unreadable,
            lost,
            runs,
            suspects,
            schedules,
            builds,
        })
    }

    /// Returns the run of a job, if its worker has reported it and the state store answers.
    #[doc(hidden)]
    pub async fn run_of(&self, job: &JobInfo) -> Option<JobRun> {
        match job.state {
            JobState::Running => self.fleet().await.ok()?.run_of(job),
            _ => None,
        }
    }
}
