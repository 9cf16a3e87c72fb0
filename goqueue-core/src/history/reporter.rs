//! The part in the worker: counts runs, and adds them to the stored history.

use std::{collections::BTreeMap, mem, time::Duration};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::{
    Period,
    record::{OTHER, RunReport, Table, Totals},
};
use crate::{
    error::Result,
    job::QueueName,
    queue::Queue,
    registry::Registry,
    store::Store,
    telemetry::JobOutcome,
    worker::{
        Mode, REPORT_INTERVAL, Run, Shared, WorkerBuilder,
        hooks::{AtEnd, Background},
    },
};

/// The time until the first report of a worker.
const FIRST_AFTER: Duration = Duration::from_secs(5);

/// A report, and the periods whose records may still lack it.
type Unsent = (RunReport, Vec<Period>);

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
    names: Vec<String>,
    counted: Mutex<BTreeMap<QueueName, BTreeMap<Option<usize>, Totals>>>,
    /// Stays here until it is stored, so that sending may fail or be dropped at any point.
    unsent: tokio::sync::Mutex<Option<Unsent>>,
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
                // One of its steps has failed, and the job waits for the next attempt of that step or for its other branches.
                JobOutcome::Snoozed(_) if run.decision.error.is_some() => &mut totals.retried,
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

impl Background for Reporter {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            shared.until_settled(self.report_regularly()).await;
            let last_report = async {
                if let Err(error) = self.report().await {
                    tracing::info!(%error, "failed to store the history of the last runs");
                }
            };
            shared.unless_aborted(last_report).await;
        })
    }
}

impl Reporter {
    pub(crate) fn new(builder: &mut WorkerBuilder, registry: &Registry) -> Self {
        let is_recorded = builder.options.get().ok().is_none_or(|IsRecorded(is)| *is);
        builder.settings.times_runs = is_recorded && builder.queue.state_store().is_some();
        Self {
            queue: builder.queue.patient(),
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
            if let Err(error) = self.report().await {
                tracing::debug!(%error, "failed to store the history; trying again later");
            }
        }
    }

    /// Stores all that was counted. Makes no call if nothing has run.
    async fn report(&self) -> Result<()> {
        let Some(store) = self.queue.optional_store() else {
            return Ok(());
        };
        let mut unsent = self.unsent.lock().await;
        if let Some(report) = &mut *unsent {
            send(store, report).await?;
            *unsent = None;
        }
        if !self.counted.lock().is_empty() {
            let at = store.now().await?;
            send(store, unsent.insert((self.take(at), Period::ALL.to_vec()))).await?;
            *unsent = None;
        }
        Ok(())
    }

    fn take(&self, at: u64) -> RunReport {
        let counted = mem::take(&mut *self.counted.lock());
        let mut queues = Table::default();
        for (queue, names) in counted {
            for (name, totals) in names {
                let name = name.map_or(OTHER, |name| self.names[name].as_str());
                queues.add(queue.as_str(), name, &totals);
            }
        }
        let id = crate::system::random_uuid().as_fields().0;
        RunReport { id, at, queues }
    }
}

/// Adds a report to the records of its remaining periods.
async fn send(store: Store<'_>, (report, periods): &mut Unsent) -> Result<()> {
    let report = &*report;
    store
        .update_all(
            periods,
            |period| period.key(report.at),
            |period, stored| Ok(report.write(*period, stored)),
        )
        .await
}
