//! The part in the worker: counts runs, and adds them to the stored history.

use std::{collections::BTreeMap, mem, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout_at};

use super::{
    Period,
    record::{OTHER, RunReport, Table, Totals},
};
use crate::{
    context::JobContext,
    driver::{StateStore, WriteOutcome},
    error::{BoxError, Result},
    job::QueueName,
    queue::Queue,
    retry::TransientBackoff,
    state::{REPORT_INTERVAL, after_conflict, now, store_time},
    telemetry::JobOutcome,
};

/// The time until the first report of a worker.
const FIRST_AFTER: Duration = Duration::from_secs(5);
/// A report that takes longer is started again.
const HANGING: Duration = Duration::from_secs(60);

/// What is known of a run before it is settled. Times are in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// The position among the worker's job names.
    name: Option<usize>,
    wait: Option<u64>,
    duration: u64,
}

#[derive(Debug)]
pub(crate) struct Reporter {
    queue: Queue,
    is_enabled: bool,
    /// Sorted.
    names: Vec<&'static str>,
    counted: Mutex<BTreeMap<QueueName, BTreeMap<Option<usize>, Totals>>>,
    /// Stays here until it is stored, so that sending may fail or be dropped at any point.
    unsent: tokio::sync::Mutex<Option<RunReport>>,
}

impl Reporter {
    pub(crate) fn new(queue: &Queue, names: &[&'static str], is_enabled: bool) -> Self {
        Self {
            queue: queue.clone(),
            is_enabled: is_enabled && queue.state_store().is_some(),
            names: names.to_vec(),
            counted: Mutex::default(),
            unsent: tokio::sync::Mutex::default(),
        }
    }

    /// Measures a run that has just ended. An undecodable job has no context.
    pub(crate) fn measure(&self, job: Option<&JobContext>, started: Instant) -> Option<Timing> {
        if !self.is_enabled {
            return None;
        }
        let duration = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
        // A worker does not know when a retry was due.
        let wait = job.filter(|job| job.attempt() == 1).map(|job| {
            let since_due = now().saturating_sub(job.envelope().first_due_at());
            since_due.saturating_mul(1_000).saturating_sub(duration)
        });
        let name = job.and_then(|job| self.names.binary_search(&job.name()).ok());
        Some(Timing {
            name,
            wait,
            duration,
        })
    }

    /// Counts a run that was settled.
    pub(crate) fn count(&self, queue: &QueueName, timing: Option<Timing>, outcome: JobOutcome) {
        let is_settled = !matches!(outcome, JobOutcome::Released | JobOutcome::LeaseLost);
        let Some(timing) = timing.filter(|_| is_settled) else {
            return;
        };
        let mut counted = self.counted.lock();
        let names = match counted.get_mut(queue) {
            Some(names) => names,
            None => counted.entry(queue.clone()).or_default(),
        };
        let totals = names.entry(timing.name).or_default();
        *match outcome {
            JobOutcome::Succeeded => &mut totals.succeeded,
            JobOutcome::Retried(_) => &mut totals.retried,
            JobOutcome::Dead(_) => &mut totals.dead,
            _ => &mut totals.other,
        } += 1;
        // Most cancelled jobs never reach their handler.
        if outcome != JobOutcome::Cancelled {
            totals.duration.record(timing.duration);
            if let Some(wait) = timing.wait {
                totals.wait.record(wait);
            }
        }
    }

    /// Reports regularly. Runs until aborted.
    pub(crate) async fn run(&self) {
        // A fixed rate gives each minute the same number of reports.
        let mut ticks = interval_at(Instant::now() + FIRST_AFTER, REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            if let Err(error) = self.report_until(Instant::now() + HANGING).await {
                tracing::debug!(%error, "failed to store the history; trying again later");
            }
        }
    }

    /// Sends the last report of a worker.
    pub(crate) async fn finish(&self, deadline: Instant) {
        if let Err(error) = self.report_until(deadline).await {
            tracing::info!(%error, "failed to store the history of the last runs");
        }
    }

    async fn report_until(&self, deadline: Instant) -> Result<(), BoxError> {
        Ok(timeout_at(deadline, self.report()).await??)
    }

    /// Stores all that was counted. Makes no call if nothing has run.
    async fn report(&self) -> Result<()> {
        let Some(store) = self.queue.state_store() else {
            return Ok(());
        };
        let mut unsent = self.unsent.lock().await;
        if let Some(report) = &mut *unsent {
            send(store, report).await?;
            *unsent = None;
        }
        if !self.counted.lock().is_empty() {
            let at = store_time(store).await?;
            send(store, unsent.insert(self.take(at))).await?;
            *unsent = None;
        }
        Ok(())
    }

    fn take(&self, at: u64) -> RunReport {
        let counted = mem::take(&mut *self.counted.lock());
        let mut queues = Table::default();
        for (queue, names) in counted {
            for (name, totals) in names {
                let name = name.map_or(OTHER, |name| self.names[name]);
                queues.add(queue.as_str(), name, &totals);
            }
        }
        let id = crate::system::random_uuid().as_fields().0;
        RunReport {
            id,
            at,
            queues,
            periods: Period::ALL.to_vec(),
        }
    }
}

/// Adds a report to the records of its remaining periods.
async fn send(store: &dyn StateStore, report: &mut RunReport) -> Result<()> {
    let mut backoff = TransientBackoff::new();
    loop {
        let keys = report.periods.iter().map(|period| period.key(report.at));
        let stored = store.read(keys.collect()).await?;
        let writes = report.periods.iter().zip(stored);
        let (periods, writes): (Vec<_>, Vec<_>) = writes
            .filter_map(|(period, stored)| Some((*period, report.write(*period, stored.as_ref())?)))
            .unzip();
        if writes.is_empty() {
            return Ok(());
        }
        let outcomes = periods.into_iter().zip(store.write(writes).await?);
        let conflicts = outcomes.filter(|(_, outcome)| *outcome == WriteOutcome::Conflict);
        report.periods = conflicts.map(|(period, _)| period).collect();
        if report.periods.is_empty() {
            return Ok(());
        }
        after_conflict(&mut backoff).await;
    }
}
