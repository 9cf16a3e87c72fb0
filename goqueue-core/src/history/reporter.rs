//! The part in the worker: counts runs, and adds them to the stored history.

use std::{collections::BTreeMap, mem, time::Duration};

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout_at};

use super::{
    Period,
    record::{OTHER, RunReport, Table, Totals},
};
use crate::{
    driver::{StateStore, WriteOutcome},
    error::{BoxError, Result},
    job::QueueName,
    queue::Queue,
    registry::Registry,
    retry::TransientBackoff,
    state::{REPORT_INTERVAL, after_conflict, store_time},
    telemetry::JobOutcome,
    worker::{
        Mode, Run, Shared, WorkerBuilder,
        hooks::{AtEnd, Background},
    },
};

/// The time until the first report of a worker.
const FIRST_AFTER: Duration = Duration::from_secs(5);
/// A report that takes longer is started again.
const HANGING: Duration = Duration::from_secs(60);

struct IsRecorded(bool);

impl WorkerBuilder {
    /// Sets whether the worker adds its runs to the [history](Queue::history). It does by default.
    pub fn history(mut self, is_recorded: bool) -> Self {
        self.options.insert(IsRecorded(is_recorded));
        self
    }
}

#[derive(Debug)]
pub(crate) struct Reporter {
    queue: Queue,
    /// Sorted.
    names: Vec<&'static str>,
    counted: Mutex<BTreeMap<QueueName, BTreeMap<Option<usize>, Totals>>>,
    /// Stays here until it is stored, so that sending may fail or be dropped at any point.
    unsent: tokio::sync::Mutex<Option<RunReport>>,
}

impl AtEnd for Reporter {
    fn settled(&self, _: &Shared, runs: &[Run]) {
        let mut counted = self.counted.lock();
        for run in runs {
            let (queue, outcome) = (&run.running.lease().queue, run.decision.outcome);
            let is_settled = !matches!(outcome, JobOutcome::Released | JobOutcome::LeaseLost);
            let Some(timing) = run.timing.filter(|_| is_settled) else {
                continue;
            };
            let names = match counted.get_mut(queue) {
                Some(names) => names,
                None => counted.entry(queue.clone()).or_default(),
            };
            let totals = names.entry(timing.handler).or_default();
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
    }
}

#[async_trait]
impl Background for Reporter {
    async fn run(&self, shared: &Shared, _: Mode) {
        shared.until_settled(self.report_regularly()).await;
        let last_report = async {
            if let Err(error) = self.report().await {
                tracing::info!(%error, "failed to store the history of the last runs");
            }
        };
        shared.unless_aborted(last_report).await;
    }
}

impl Reporter {
    pub(crate) fn new(builder: &mut WorkerBuilder, registry: &Registry) -> Self {
        let is_recorded = builder.options.remove().is_none_or(|IsRecorded(is)| is);
        builder.settings.times_runs = is_recorded && builder.queue.state_store().is_some();
        Self {
            queue: builder.queue.clone(),
            names: registry.names(),
            counted: Mutex::default(),
            unsent: tokio::sync::Mutex::default(),
        }
    }

    async fn report_regularly(&self) {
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
