//! Reads the history.

use std::{cmp::Reverse, collections::BTreeMap};

use futures_util::future::BoxFuture;

use super::{
    Percentiles, Period,
    record::{OTHER, Step, Totals},
};
use crate::{
    error::{Result, capability},
    job::QueueName,
    queue::Queue,
    store::Versioned,
};

/// The runs of a period, from [`Queue::history`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// The period.
    pub period: Period,
    /// All runs.
    pub total: Runs,
    /// The runs of each step, the oldest first. The last step is not over yet.
    pub points: Vec<Point>,
    /// The runs by queue and job name, the most frequent first.
    pub jobs: Vec<JobRuns>,
    /// The number of ready jobs by queue and [step](Point::at). Only an hour has them, and only
    /// for the minutes in which workers of the queue were behind.
    pub ready: BTreeMap<String, BTreeMap<u64, u64>>,
}

/// The runs that were reported in one [step](Period::step).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Point {
    /// When the step starts, in milliseconds since the Unix epoch, by the clock of the state store.
    pub at: u64,
    /// Its runs.
    pub runs: Runs,
}

/// The runs of one job name in one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobRuns {
    /// The queue. `None` for the rarest ones if there are too many to store.
    pub queue: Option<QueueName>,
    /// The name. `None` for the rarest ones if there are too many to store, and for jobs without a
    /// handler.
    pub name: Option<String>,
    /// The runs.
    pub runs: Runs,
    /// The runs of the newest steps that together have at least 20, or all runs if there are fewer.
    pub latest: Runs,
    /// When the newest step with a run starts, as in [`Point::at`].
    pub last_at: u64,
    /// The steps in which it has runs, the oldest first.
    pub points: Vec<Point>,
    /// The reason for one of the latest [refusals](Runs::refused).
    pub refusal: Option<String>,
}

/// The number of runs in [`JobRuns::latest`].
const LATEST: u64 = 20;

/// The runs of one job name in one queue, while the steps are added from the newest.
#[derive(Default)]
struct Sums {
    all: Totals,
    latest: Totals,
    last_at: u64,
    points: Vec<Point>,
}

impl Sums {
    fn add(&mut self, at: u64, step: &Totals) {
        self.all.add(step);
        if self.latest.runs() < LATEST {
            self.latest.add(step);
        }

        self.last_at = self.last_at.max(at);
        let runs = Runs::of(step);
        self.points.insert(0, Point { at, runs });
    }
}

/// A summary of runs. A worker that is killed takes the counts of its last 15 seconds with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Runs {
    /// Runs that succeeded.
    pub succeeded: u64,
    /// Runs that failed and were scheduled for a retry.
    pub retried: u64,
    /// Runs whose job was dead-lettered.
    pub dead: u64,
    /// Runs that were snoozed, discarded or cancelled.
    pub other: u64,
    /// How often a job was turned away without a failure: by a circuit breaker, by its endpoint, or
    /// by a worker that cannot read it. Those that were snoozed are also in `other`.
    pub refused: u64,
    /// The runs among `other` that a layer for a rate or a concurrency has snoozed.
    pub throttled: u64,
    /// Runs whose worker was lost, or lost their lease. Each is counted when a worker gets its job
    /// again. Always 0 on SQS, which does not tell why it delivers a job again.
    pub lost: u64,
    /// The runs among `lost` that repeated a lost run, and then lasted for less than about 30
    /// seconds. That is rarely chance.
    pub lost_again: u64,
    /// Runs that their worker stopped in order to release the job, mostly at a shutdown.
    pub interrupted: u64,
    /// The most runs in a row that one of these jobs has lost, or that shutdowns have interrupted.
    /// One deploy counts once. A run that stores a [step](crate::JobContext::step) before it is
    /// interrupted ends the row.
    pub cut_in_a_row: u64,
    /// The time from when a job was first due to the start of attempt 1. Compares the clocks of
    /// producer and worker. A snoozed job and a requeued dead letter have attempt 1 again, and
    /// count from the original time.
    pub wait: Option<Percentiles>,
    /// How long handlers and their middleware took. Includes the checks before a tracked job or a
    /// member starts, and the wait for a bulk to fill.
    pub duration: Option<Percentiles>,
}

impl Runs {
    fn of(totals: &Totals) -> Self {
        Self {
            succeeded: totals.succeeded,
            retried: totals.retried,
            dead: totals.dead,
            other: totals.other,
            refused: totals.refused,
            throttled: totals.throttled,
            lost: totals.lost,
            lost_again: totals.lost_again,
            interrupted: totals.interrupted,
            cut_in_a_row: totals.cut_in_a_row,
            wait: totals.wait.percentiles(),
            duration: totals.duration.percentiles(),
        }
    }

    /// Returns the number of all runs.
    #[must_use]
    pub fn finished(&self) -> u64 {
        self.failed()
            .saturating_add(self.succeeded)
            .saturating_add(self.other)
            .saturating_add(self.cut_short())
    }

    /// Returns the number of runs that were lost or interrupted. They spend no attempt, and are not
    /// among the [failed](Self::failed) ones.
    #[must_use]
    pub fn cut_short(&self) -> u64 {
        self.lost.saturating_add(self.interrupted)
    }

    /// Returns the number of failed runs, retried or not.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.retried.saturating_add(self.dead)
    }
}

/// A request for the [`History`]. Await it.
#[must_use = "nothing is read until this is awaited"]
#[derive(Clone, Debug)]
pub struct HistoryQuery {
    backend: Queue,
    period: Period,
    queue: Option<String>,
    name: Option<String>,
}

impl Queue {
    /// Reads what all workers have run: outcomes, waiting times and durations. It is up to 15
    /// seconds behind.
    ///
    /// # Errors
    /// An invalid queue name, [`Error::Unsupported`](crate::Error::Unsupported) without a state
    /// store, or its error.
    pub fn history(&self, period: Period) -> HistoryQuery {
        HistoryQuery {
            backend: self.clone(),
            period,
            queue: None,
            name: None,
        }
    }
}

impl HistoryQuery {
    /// Selects the runs of one queue.
    pub fn queue(mut self, queue: impl Into<String>) -> Self {
        self.queue = Some(queue.into());
        self
    }

    /// Selects the runs of one job name.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    fn selects(&self, queue: &str, name: &str) -> bool {
        self.queue.as_ref().is_none_or(|only| only == queue)
            && self.name.as_ref().is_none_or(|only| only == name)
    }

    async fn read(self) -> Result<History> {
        self.queue.as_ref().map(QueueName::new).transpose()?;

        let backend = &self.backend;
        let period = self.period;
        let store = backend.store(capability::HISTORY)?;

        let now = store.now().await?;
        let keys: Vec<_> = period.starts(now).map(|at| period.key(at)).collect();
        let records = store.read(&keys).await?;

        let mut total = Totals::default();
        let mut by_job = BTreeMap::<(String, String), Sums>::new();
        let mut points = Vec::new();
        let mut ready = BTreeMap::<String, BTreeMap<u64, u64>>::new();

        for (at, record) in Vec::from_iter(period.starts(now).zip(records))
            .into_iter()
            .rev()
        {
            let step = record
                .and_then(|record| Versioned::<Step>::decode_or_warn(&period.key(at), &record));
            for (queue, jobs) in step.iter().flat_map(|step| &step.value.ready) {
                ready.entry(queue.clone()).or_default().insert(at, *jobs);
            }

            let mut sum = Totals::default();
            for (queue, name, totals) in step.iter().flat_map(|step| step.value.queues.rows()) {
                if self.selects(queue, name) {
                    sum.add(totals);
                    by_job
                        .entry((queue.into(), name.into()))
                        .or_default()
                        .add(at, totals);
                }
            }

            total.add(&sum);
            points.push(Point {
                at,
                runs: Runs::of(&sum),
            });
        }
        points.reverse();

        let mut jobs = Vec::from_iter(by_job.into_iter().map(|((queue, name), sums)| JobRuns {
            queue: QueueName::new(queue).ok(),
            name: (name != OTHER).then_some(name),
            runs: Runs::of(&sums.all),
            latest: Runs::of(&sums.latest),
            last_at: sums.last_at,
            points: sums.points,
            refusal: sums.all.refusal,
        }));
        jobs.sort_by_key(|job| Reverse(job.runs.finished()));

        Ok(History {
            period,
            total: Runs::of(&total),
            points,
            jobs,
            ready,
        })
    }
}

impl IntoFuture for HistoryQuery {
    type Output = Result<History>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.read())
    }
}
