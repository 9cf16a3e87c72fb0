//! Which worker runs a job, and since when. Workers put this into the reports that they write anyway, so a job pays no call for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::info::WorkerInfo;
use crate::{
    driver::{JobInfo, JobState},
    error::Result,
    job::{Envelope, JobId},
    queue::Queue,
    sorted::{Order, set_of},
    store::millis,
    worker::Shared,
};

/// The most jobs in one report. They fit into its record beside the job names.
const MOST: usize = 250;
/// From this length on, the timeout of a run is reported, for at most so many job names.
const LONG: Duration = Duration::from_secs(60);
const MOST_TIMEOUTS: usize = 20;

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
}

impl JobRun {
    /// Returns how long it had lasted when it was read.
    #[must_use]
    pub fn running_for(&self) -> Duration {
        Duration::from_millis(self.running_for_ms)
    }
}

/// A job in the report of a worker: its id, its attempt, and for how many milliseconds it had run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReportedRun(JobId, u32, u64);

/// Returns the jobs of a worker that have run longest.
pub(super) fn longest(shared: &Shared) -> Vec<ReportedRun> {
    let (mut jobs, now) = (shared.running.matching(|_| true), Instant::now());
    jobs.order_by_key(|job| job.started);
    let reported = jobs.iter().take(MOST).map(|job| {
        let lasted = millis(now.saturating_duration_since(job.started));
        ReportedRun(job.lease().id, job.attempt(), lasted)
    });
    reported.collect()
}

/// Returns the timeouts that a worker's types have, for the names of its long runs. The stored jobs
/// may have those of an earlier build.
pub(super) fn timeouts(shared: &Shared) -> BTreeMap<String, u64> {
    let mut timeouts = BTreeMap::new();
    for job in shared.running.matching(|job| job.started.elapsed() >= LONG) {
        if let Ok(job) = job.envelope()
            && timeouts.len() < MOST_TIMEOUTS
            && !timeouts.contains_key(&job.name)
            && let Ok(json) = shared.queue.codecs().open(&job)
            && let Some(options) = shared.run.registry().options(&job, json.as_deref())
        {
            timeouts.extend(options.timeout.map(|time| (job.name.clone(), millis(time))));
        }
    }
    timeouts
}

/// The running workers and their jobs, from [`Queue::fleet`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Fleet {
    /// The workers, as from [`Queue::workers`].
    pub workers: Vec<WorkerInfo>,
    /// When this was read, in milliseconds since the Unix epoch, by the backend's clock.
    pub read_at: u64,
    /// The names of jobs that have waited for a minute or more, since no worker has a handler for them.
    pub without_handler: BTreeSet<String>,
    /// The names of jobs that have waited for a minute or more, since no worker has been able to read
    /// their payloads. Each has one of the errors.
    pub unreadable: BTreeMap<String, String>,
    /// The last reports of workers that have ended without a shutdown. Each stays until a new worker
    /// takes its place.
    #[doc(hidden)]
    pub lost: Vec<WorkerInfo>,
    runs: BTreeMap<(JobId, u32), JobRun>,
    suspects: BTreeSet<JobId>,
    timeouts: BTreeMap<String, u64>,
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

    /// Returns the timeout of a job, except for a default of its worker. If the job has it from its
    /// type, this is the one in the workers' build as soon as a run has lasted for a minute.
    #[must_use]
    pub fn timeout_of(&self, job: &Envelope) -> Option<Duration> {
        let (of_type, of_call) = job.options_by_origin();
        let reported = self.timeouts.get(&job.name).copied();
        let of_type = reported.map(Duration::from_millis).or(of_type.timeout);
        of_call.timeout.or(of_type)
    }

    /// Returns whether a worker has recently put off this job, because it has lost
    /// [several workers](crate::WorkerBuilder::max_lost_workers) and has to wait for its turn.
    /// Each worker reports up to 100 such jobs.
    #[must_use]
    pub fn is_waiting_suspect(&self, job: JobId) -> bool {
        self.suspects.contains(&job)
    }
}

impl Queue {
    /// Returns the [workers](Self::workers) together with the runs in their last reports.
    ///
    /// # Errors
    /// As for [`workers`](Self::workers).
    pub async fn fleet(&self) -> Result<Fleet> {
        let (mut workers, now) = self.all_worker_reports().await?;
        let lost = Vec::from_iter(workers.extract_if(.., |worker| worker.is_lost(now)));

        let lacking = workers
            .iter_mut()
            .flat_map(|worker| mem::take(&mut worker.lacks));
        let mut without_handler = set_of(lacking);
        without_handler.retain(|name| workers.iter().all(|worker| !worker.handles.contains(name)));
        // A job that was released keeps its attempt, so the newest report counts.
        let mut by_report = Vec::from_iter(&mut workers);
        by_report.order_by_key(|worker| worker.reported_at);
        let mut runs = BTreeMap::new();
        let mut suspects = BTreeSet::new();
        let mut unreadable = BTreeMap::new();
        let mut timeouts = BTreeMap::new();
        for worker in by_report {
            worker.handles.clear();
            worker.cannot_read.clear();
            timeouts.append(&mut worker.timeouts);
            unreadable.append(&mut worker.unreadable);
            suspects.extend(mem::take(&mut worker.suspects));
            for ReportedRun(id, attempt, lasted) in mem::take(&mut worker.jobs) {
                let started_at = worker.reported_at.saturating_sub(lasted);
                let run = JobRun {
                    worker: worker.id.clone(),
                    host: worker.host.clone(),
                    process: worker.process,
                    started_at,
                    running_for_ms: now.saturating_sub(started_at),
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
            timeouts,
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
