//! Counts the runs of a worker, and adds them to the stored history.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};

use super::{
    Period, backlogs,
    cuts::{self, Cut, How},
    record::{OTHER, RunReport, Totals},
    refusal,
    requeued::{self, HeldWaits, Wait},
};
use crate::{
    context::JobContext,
    error::Result,
    job::QueueName,
    queue::Queue,
    registry::{Registry, choose},
    store::{Store, millis},
    telemetry::JobOutcome,
    worker::{
        Mode, REPORT_INTERVAL, Run, Shared, WorkerBuilder,
        hooks::{AtEnd, Background, BeforeRun, Check},
    },
};

/// The time until the first report of a worker.
const FIRST_AFTER: Duration = Duration::from_secs(5);

/// The ready jobs are counted with every fourth report, which is once a minute.
const REPORTS_PER_COUNT: u64 = 4;
/// A worker that starts jobs this late is behind, even if it has free slots.
const LATE: Duration = Duration::from_secs(30);
/// How long a job waits at most until its lost run is counted.
const COUNTING_LOSS: Duration = Duration::from_secs(2);
/// A handler that returns by itself at a shutdown is taken to have saved its work, if it has run for
/// this many milliseconds. Restarts that come sooner are reported in any case.
const WORTH_SAVING: u64 = 15 * 60_000;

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
    /// The names of the worker's handlers, sorted.
    names: Vec<String>,
    counted: Mutex<BTreeMap<QueueName, BTreeMap<Option<usize>, Totals>>>,
    /// The jobs whose runs were cut short since the last report.
    cuts: Mutex<Vec<Cut>>,
    held_waits: Mutex<HeldWaits>,
    began: Instant,
    /// The queues with runs since the ready jobs were last counted, and whether those began
    /// [`LATE`].
    recent: Mutex<BTreeMap<QueueName, bool>>,
    /// The current report. It stays here until it is stored, so that sending may fail or be dropped
    /// at any point.
    unsent: tokio::sync::Mutex<Option<Unsent>>,
}

impl AtEnd for Reporter {
    fn settled(&self, shared: &Shared, runs: &[Run]) {
        let mut counted = self.counted.lock();
        let mut held_waits = self.held_waits.lock();
        for run in runs {
            let queue = &run.running.lease().queue;
            let Some(outcome) = run.counted_outcome() else {
                continue;
            };

            if shared.settings.times_runs
                && let Some(reason) = refusal::reason(shared, run)
            {
                let names = counted.entry(queue.clone()).or_default();
                let totals = names.entry(self.handler_of(run)).or_default();
                totals.refused += 1;
                totals.refusal.get_or_insert_with(|| reason.into());
            }

            if outcome == JobOutcome::Released
                && shared.settings.times_runs
                && let Some(activity) = run.running.activity().filter(|own| own.is_interrupted)
            {
                let handler = self.handler_of(run);
                let names = counted.entry(queue.clone()).or_default();
                names.entry(handler).or_default().interrupted += 1;

                if shared.stop.is_cancelled() {
                    // A supervisor may start the next worker while the last one still winds down.
                    let age = self.began.elapsed();
                    let ran_for = run.timing.map_or(0, |timing| timing.duration / 1_000);
                    let may_have_saved = activity.has_yielded && ran_for >= WORTH_SAVING;
                    let how = How::Interrupted {
                        worker_age: millis(age.saturating_sub(shared.settings.shutdown_grace)),
                        ran_for,
                        has_advanced: activity.stored_steps > 0 || may_have_saved,
                    };
                    self.cuts.lock().push(Cut::new(&run.running, handler, how));
                }
            }

            // The next delivery of its job counts a run that has lost its lease.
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
                // One of the job's steps has failed, and the job waits for the next attempt of that
                // step or for its other branches.
                JobOutcome::Snoozed(_) if run.decision.error.is_some() => &mut totals.retried,
                JobOutcome::Succeeded => &mut totals.succeeded,
                JobOutcome::Retried(_) => &mut totals.retried,
                JobOutcome::Dead(_) => &mut totals.dead,
                _ => &mut totals.other,
            } += 1;
            totals.throttled += u64::from(refusal::is_throttled(run));

            // Most cancelled jobs never reach their handler.
            if outcome != JobOutcome::Cancelled {
                totals.duration.record(timing.duration);
                let wait = timing.wait.map(|micros| Wait {
                    handler: timing.handler,
                    due_at: timing.due_at,
                    micros,
                });
                if let Some(wait) = wait
                    && held_waits.admits(queue, wait)
                {
                    totals.wait.record(wait.micros);
                }
            }
        }
    }
}

impl BeforeRun for Reporter {
    /// Stores the count of a job's lost runs before it runs again. It may kill this worker too, long
    /// before the next regular report.
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let running = job.running();
        if running.lost() == 0 || !shared.settings.times_runs || shared.is_store_away() {
            return None;
        }
        let store = self.queue.optional_store()?;

        let count = async move {
            if cuts::is_counted(store, running).await? {
                return Ok(());
            }

            let how = How::Lost {
                workers: running.lost(),
                lease: millis(shared.settings.lease),
            };
            self.cuts
                .lock()
                .push(Cut::new(running, job.plan().handler, how));
            self.report().await
        };

        Some(Box::pin(async move {
            // A missing count is no reason to hold the job back.
            if let Ok(Err(error)) = timeout(COUNTING_LOSS, count).await {
                tracing::debug!(%error, job = %job.id(), "failed to count a lost run");
            }
            Ok(())
        }))
    }
}

impl Background for Reporter {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            shared.until_settled(self.report_regularly(shared)).await;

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
            cuts: Mutex::default(),
            held_waits: Mutex::default(),
            began: Instant::now(),
            recent: Mutex::default(),
            unsent: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the position of a job's handler in `names`. A job that has not run has no timing.
    fn handler_of(&self, run: &Run) -> Option<usize> {
        if let Some(timing) = run.timing {
            return timing.handler;
        }

        let job = run.running.envelope().ok()?;
        let chosen = choose(&self.names, |name| (name, &[]), (&job.name, &job.queue))?;
        self.names.binary_search(chosen).ok()
    }

    async fn report_regularly(&self, shared: &Shared) {
        // A fixed rate gives each minute the same number of reports.
        let mut ticks = interval_at(Instant::now() + FIRST_AFTER, REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

        for reports in 1..=u64::MAX {
            ticks.tick().await;
            if let Err(error) = self.report().await {
                tracing::debug!(%error, "failed to store the history; trying again later");
            }

            if reports.is_multiple_of(REPORTS_PER_COUNT)
                && let Err(error) = self.count_backlogs(shared).await
            {
                tracing::debug!(%error, "failed to store the number of ready jobs");
            }
        }
    }

    /// Makes no call unless the worker is behind.
    async fn count_backlogs(&self, shared: &Shared) -> Result<()> {
        let recent = mem::take(&mut *self.recent.lock()).into_iter();
        let behind = recent.filter(|(_, is_late)| *is_late || shared.is_overloaded());
        let queues = BTreeSet::from_iter(behind.map(|(queue, _)| queue));
        let Some(store) = self.queue.optional_store().filter(|_| !queues.is_empty()) else {
            return Ok(());
        };

        // The next report of the runs waits for this.
        let record = backlogs::record(&self.queue, store, queues);
        timeout(REPORT_INTERVAL, record).await.unwrap_or(Ok(()))
    }

    /// Stores all that was counted. Makes no call if nothing has run.
    async fn report(&self) -> Result<()> {
        let Some(store) = self.queue.optional_store() else {
            return Ok(());
        };

        let mut unsent = self.unsent.lock().await;
        if let Some((report, periods)) = &mut *unsent {
            report.send(store, periods).await?;
            *unsent = None;
        }

        if !self.counted.lock().is_empty() || !self.cuts.lock().is_empty() {
            let at = store.now().await?;
            self.count_cuts(store, at).await?;
            self.count_held_waits(store).await?;

            let (report, periods) = unsent.insert((self.take(at), Period::ALL.to_vec()));
            report.send(store, periods).await?;
            *unsent = None;
        }

        Ok(())
    }

    /// Changes the records of the jobs that were cut short, and counts what those reveal.
    async fn count_cuts(&self, store: Store<'_>, now: u64) -> Result<()> {
        let mut all = mem::take(&mut *self.cuts.lock());
        if all.is_empty() {
            return Ok(());
        }

        // A write may name a record only once, and a worker may have had a job twice.
        let mut seen = BTreeSet::new();
        all.reverse();
        all.retain(|cut| seen.insert(cut.id));
        cuts::store_all(store, &all, now).await?;

        let mut counted = self.counted.lock();
        for cut in &all {
            let news = cut.news();
            if news.in_a_row == 0 {
                continue;
            }

            let names = counted.entry(cut.queue.clone()).or_default();
            let totals = names.entry(cut.handler).or_default();
            totals.lost += u64::from(news.lost);
            totals.lost_again += u64::from(news.is_lost_again);
            totals.cut_in_a_row = totals.cut_in_a_row.max(news.in_a_row.into());

            if matches!(cut.how, How::Interrupted { .. }) && news.in_a_row > 1 {
                tracing::warn!(
                    job = %cut.id, queue = %cut.queue, times = news.in_a_row,
                    name = cut.handler.map(|at| self.names[at].as_str()),
                    "shutdowns keep interrupting this job, which starts again each time: stop the \
                     workers less often, or raise `worker.shutdown_grace`"
                );
            }
        }

        Ok(())
    }

    async fn count_held_waits(&self, store: Store<'_>) -> Result<()> {
        let queues = self.held_waits.lock().queues();
        let notes = requeued::read(store, &queues).await?;

        let mut counted = self.counted.lock();
        let mut held_waits = self.held_waits.lock();
        for (queue, due_at) in queues.into_iter().zip(notes) {
            let waits = held_waits.release(&queue, due_at);
            let names = counted.entry(queue).or_default();
            for wait in waits {
                let totals = names.entry(wait.handler).or_default();
                totals.wait.record(wait.micros);
            }
        }
        Ok(())
    }

    fn take(&self, at: u64) -> RunReport {
        let counted = mem::take(&mut *self.counted.lock());
        let mut report = RunReport::new(at);
        for (queue, names) in counted {
            for (name, totals) in names {
                let name = name.map_or(OTHER, |name| self.names[name].as_str());
                report.queues.add(queue.as_str(), name, &totals);

                let waits = totals.wait.percentiles();
                let is_late = waits.is_some_and(|wait| wait.p50 >= LATE);
                *self.recent.lock().entry(queue.clone()).or_default() |= is_late;
            }
        }

        report
    }
}
