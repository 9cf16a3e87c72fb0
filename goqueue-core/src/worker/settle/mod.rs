//! The third stage: sends the results of runs to the backend.

mod dead_letter;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::{
    sync::{
        Notify,
        futures::OwnedNotified,
        mpsc::{self, error::TrySendError},
    },
    task::{JoinSet, yield_now},
    time::{Instant, sleep, sleep_until},
};

use self::dead_letter::{DeadLettered, dead_letter};
use super::{
    fetch::GATHER, lease::running::RunningJob, pass_panic_on, run::decision::Decision,
    shared::Shared,
};
use crate::{
    attempts::AttemptWriter,
    dead_letter::DeadLetters,
    driver::{LeaseOutcome, Settlement, Verdict},
    error::{Error, Result},
    history::reporter::Timing,
    outcome::Tracked,
    retry::TransientBackoff,
    telemetry::{JobMetrics, JobOutcome},
};

/// The maximum number of verdicts to take from the channel at once. A call has at most twice as many.
const MAX_GROUP: usize = 512;

/// The number of failed calls after which a ping checks whether the backend is reachable at all.
const MAX_FAILURES: u32 = 3;

/// The maximum number of settlements that are retried in the background. With more, the worker
/// waits.
const MAX_REFUSED: usize = 1_000;

/// What only this stage uses.
pub(super) struct Stage {
    sink: Option<Arc<dyn DeadLetters>>,
    attempts: AttemptWriter,
}

impl Stage {
    pub(super) fn new(sink: Option<Arc<dyn DeadLetters>>, attempts: AttemptWriter) -> Self {
        Self { sink, attempts }
    }
}

/// A job with its decision, on its way to the backend.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) running: Arc<RunningJob>,
    pub(crate) decision: Decision,
    /// The metrics to report once the job is settled. `None` if there are no callbacks. Boxed, since a run is
    /// moved many times.
    pub(crate) metrics: Option<Box<JobMetrics>>,
    /// For the history. `None` if the job was not started, or none is recorded.
    timing: Option<Timing>,
    /// How many calls with this settlement failed. Each may have taken effect nevertheless.
    failures: u32,
    /// Whether the job keeps its place in its group while it is released with a delay.
    keeps_place: bool,
}

impl Run {
    pub(crate) fn new(
        running: Arc<RunningJob>,
        decision: Decision,
        metrics: Option<JobMetrics>,
    ) -> Self {
        Self {
            running,
            decision,
            metrics: metrics.map(Box::new),
            timing: None,
            failures: 0,
            keeps_place: false,
        }
    }

    pub(crate) fn timed(self, timing: Option<Timing>) -> Self {
        Self { timing, ..self }
    }

    pub(crate) fn keeping_place(mut self) -> Self {
        self.keeps_place = true;
        self
    }

    fn settlement(&self) -> Settlement {
        let lease = self.running.lease().clone();
        Settlement {
            lease: if self.keeps_place {
                lease
            } else {
                lease.without_place()
            },
            verdict: self.decision.verdict.clone(),
        }
    }
}

/// Passes a run to the features that record its end, and then to the settler.
pub(super) async fn submit(shared: &Shared, mut run: Run) {
    if run.decision.outcome == JobOutcome::LeaseLost {
        return finish(shared, run);
    }
    if let Verdict::Dead { reason, error } = &run.decision.verdict {
        // A sink may be slow, and other jobs wait for this one.
        shared.running.mark_ended(&run.running);
        match Box::pin(dead_letter(shared, &run.running, *reason, error)).await {
            DeadLettered::ByDriver => {}
            DeadLettered::Done => run.decision.verdict = Verdict::Ack,
            DeadLettered::Interrupted => run.decision = Decision::released(),
        }
    }
    shared
        .settle
        .attempts
        .note(&run.running, &run.decision, &shared.tasks);
    let is_new = |tracked: &Tracked| !tracked.keeps_outcome();
    if run.decision.outcome.is_final() && run.running.tracked().is_some_and(is_new) {
        // The store may be unreachable for long, and other jobs wait for this one.
        shared.running.mark_ended(&run.running);
        shared.outcomes.settlements.send(run).await;
    } else {
        after_outcome(shared, &run).send(run).await;
    }
}

/// Returns where a run goes once its outcome is stored, or if it has none to store.
pub(crate) fn after_outcome<'a>(shared: &'a Shared, run: &Run) -> &'a Settlements {
    if crate::batch::recorder::wants(run) {
        shared.running.mark_ended(&run.running);
        return &shared.member_ends;
    }
    &shared.settlements
}

/// The channel from the executors to the settler, or to the recorder before it.
#[derive(Debug)]
pub(crate) struct Settlements(Mutex<Option<mpsc::Sender<Run>>>);

impl Settlements {
    pub(crate) fn channel(capacity: usize) -> (Self, mpsc::Receiver<Run>) {
        let (sender, receiver) = mpsc::channel(capacity);
        (Self(Mutex::new(Some(sender))), receiver)
    }

    /// Sends a result. Waits while the receiver is far behind, which keeps the slot of the job
    /// taken.
    pub(crate) async fn send(&self, run: Run) {
        let full = match &*self.0.lock() {
            Some(sender) => match sender.try_send(run) {
                Err(TrySendError::Full(run)) => (sender.clone(), run),
                // The receiver only ends early if the worker is aborted. Then the lease expires.
                Ok(()) | Err(TrySendError::Closed(_)) => return,
            },
            None => return,
        };
        let (sender, run) = full;
        let _ = sender.send(run).await;
    }

    /// Closes the channel. The receiver ends after the remaining results.
    pub(crate) fn close(&self) {
        self.0.lock().take();
    }
}

/// Settles jobs in batches. While one call is in progress, the results for the next one accumulate,
/// so a single job never waits for others.
#[derive(Debug)]
pub(crate) struct Settler(mpsc::Receiver<Run>);

impl Settler {
    pub(crate) fn new(concurrency: usize) -> (Settlements, Self) {
        let (settlements, receiver) = Settlements::channel(concurrency.clamp(64, 4096));
        (settlements, Self(receiver))
    }

    pub(crate) async fn run(mut self, shared: Arc<Shared>) {
        let mut group = Vec::new();
        // Dropped with this task, which aborts the retries.
        let mut refused = JoinSet::new();
        let full_call = shared.queue.capabilities().batch.full_call;
        while self.0.recv_many(&mut group, MAX_GROUP).await > 0 {
            // Lets jobs that end at the same time settle in one call.
            yield_now().await;
            if !self.0.is_empty() {
                self.0.recv_many(&mut group, MAX_GROUP).await;
            }
            if full_call > 1 {
                self.gather(&shared, &mut group, full_call).await;
            }
            let next = Vec::with_capacity(group.len());
            settle(&shared, std::mem::replace(&mut group, next), &mut refused).await;
        }
        while let Some(ended) = refused.join_next().await {
            ended.unwrap_or_else(pass_panic_on);
        }
    }
}

impl Settler {
    /// If calls are billed, waits briefly for more running jobs to end, to fill whole calls. Does
    /// not wait if no other jobs are running or the worker is stopping.
    async fn gather(&mut self, shared: &Shared, group: &mut Vec<Run>, full_call: usize) {
        let until = Instant::now() + GATHER;
        while !group.len().is_multiple_of(full_call)
            && group.len() < shared.running.len()
            && group.len() < MAX_GROUP
        {
            tokio::select! {
                biased;
                () = shared.stop.cancelled() => return,
                () = sleep_until(until) => return,
                more = self.0.recv_many(group, MAX_GROUP) => if more == 0 { return },
            }
        }
    }
}

/// Settles one batch, for as long as it takes. A batch that the backend refuses is split until
/// single settlements remain, which are retried in the background.
async fn settle(shared: &Arc<Shared>, group: Vec<Run>, refused: &mut JoinSet<()>) {
    let mut groups = vec![group];
    while let Some(mut group) = groups.pop() {
        let Err(error) = settle_group(shared, &mut group).await else {
            continue;
        };
        if group.len() > 1 {
            tracing::debug!(%error, runs = group.len(), "failed to settle batch; splitting it");
            let second = group.split_off(group.len() / 2);
            groups.extend([second, group]);
            continue;
        }
        while let Some(ended) = refused.try_join_next() {
            ended.unwrap_or_else(pass_panic_on);
        }
        if refused.len() >= MAX_REFUSED {
            refused.join_next().await;
        }
        if let Some(run) = group.pop() {
            refused.spawn(retry_settlement(Arc::clone(shared), run, error));
        }
    }
}

/// Retries one settlement that the backend refuses until it succeeds, the lease is lost or the
/// worker stops. In the last two cases the job must run again and is released without counting an
/// attempt. Otherwise it might have no attempts left, and "worker lost" would replace the real
/// error.
async fn retry_settlement(shared: Arc<Shared>, run: Run, error: Error) {
    let running = Arc::clone(&run.running);
    let lease = running.lease();
    tracing::error!(
        %error, job = %lease.id, queue = %lease.queue, outcome = ?run.decision.outcome,
        "failed to settle job; retrying while its lease is held"
    );
    shared.running.set_aside(&running);
    let mut group = vec![run];
    let mut pauses = Pauses::new(&shared);
    loop {
        tokio::select! {
            biased;
            () = shared.stop.cancelled() => break,
            () = running.token().cancelled() => break,
            () = pauses.next() => {}
        }
        if settle_group(&shared, &mut group).await.is_ok() {
            return;
        }
    }
    for run in &mut group {
        run.decision.release_instead();
    }
    if let Err(error) = settle_group(&shared, &mut group).await {
        give_up(&shared, group, &error);
    }
}

/// Settles a batch with one call, and retries while the backend is unreachable. Returns an error if
/// the backend is reachable but refuses the batch, which is then unchanged.
async fn settle_group(shared: &Shared, group: &mut Vec<Run>) -> Result<()> {
    let mut pauses = Pauses::new(shared);
    loop {
        let settlements = group.iter().map(Run::settlement).collect();
        let asked = Instant::now();
        let error = match shared.driver().settle(settlements).await {
            Ok(outcomes) => {
                shared.stats.settle.note(asked.elapsed());
                for (run, outcome) in group.drain(..).zip(outcomes) {
                    confirm(shared, run, outcome);
                }
                return Ok(());
            }
            Err(error) => error,
        };
        // Some may have been settled, even if the error is permanent.
        let mut may_be_refused = true;
        for run in group.iter_mut() {
            run.failures += 1;
            may_be_refused &= run.failures >= MAX_FAILURES;
        }
        if !error.is_transient() {
            return Err(error);
        }
        shared.health.bad(&error);
        // A backend that closes the connection because a call is too large looks like a lost
        // connection.
        if may_be_refused && shared.driver().ping().await.is_ok() {
            return Err(error);
        }
        pauses.next().await;
    }
}

/// The pauses between retries, which end early when the backend is reachable again.
struct Pauses {
    backoff: TransientBackoff,
    /// Not a `watch` channel, which wakes its receivers in random order.
    source: Arc<Notify>,
    reached: Pin<Box<OwnedNotified>>,
}

impl Pauses {
    fn new(shared: &Shared) -> Self {
        Self {
            backoff: TransientBackoff::new(),
            source: Arc::clone(&shared.reached),
            reached: Box::pin(Arc::clone(&shared.reached).notified_owned()),
        }
    }

    async fn next(&mut self) {
        tokio::select! {
            biased;
            () = &mut self.reached => {
                self.reached.set(Arc::clone(&self.source).notified_owned());
                self.backoff.reset();
            }
            () = sleep(self.backoff.next_pause()) => {}
        }
    }
}

fn confirm(shared: &Shared, mut run: Run, outcome: LeaseOutcome) {
    // An earlier try of the same call may have taken effect although its response was lost. Then
    // this worker has ended the lease itself.
    let by_ourselves = run.failures > 0 && Instant::now() < run.running.expires_at();
    if outcome == LeaseOutcome::Lost && !by_ourselves {
        let lease = run.running.lease();
        tracing::warn!(
            job = %lease.id, queue = %lease.queue,
            "lease expired before the job could be acknowledged"
        );
        if run.decision.outcome == JobOutcome::Succeeded {
            shared.running.succeeded_late(lease.id);
        }
        run.decision.outcome = JobOutcome::LeaseLost;
    }
    finish(shared, run);
}

/// Gives up on settlements that the backend refuses. The jobs run again when their leases expire.
fn give_up(shared: &Shared, group: Vec<Run>, error: &Error) {
    for mut run in group {
        let lease = run.running.lease();
        tracing::error!(
            %error, job = %lease.id, queue = %lease.queue,
            "failed to settle job; it runs again when its lease expires"
        );
        run.decision.outcome = JobOutcome::LeaseLost;
        finish(shared, run);
    }
}

/// Counts and reports a finished run.
fn finish(shared: &Shared, run: Run) {
    let outcome = run.decision.outcome;
    shared.stats.count(outcome);
    let queue = &run.running.lease().queue;
    shared.history.count(queue, run.timing, outcome);
    if let Some(mut metrics) = run.metrics {
        metrics.outcome = outcome;
        for on_complete in &shared.on_complete {
            if catch_unwind(AssertUnwindSafe(|| on_complete(&metrics))).is_err() {
                tracing::error!(job = %metrics.id, "`on_job_complete` callback panicked");
            }
        }
    }
    let (steps, lease) = (run.running.steps(), run.running.lease());
    if let Some(update) = steps.after_run(&shared.queue, lease, outcome) {
        shared.tasks.spawn(update);
    }
    if !outcome.is_final() && outcome != JobOutcome::LeaseLost {
        shared.controls.returned.add(lease, run.running.body());
    }
    // Last, so that a drained worker has reported everything.
    shared.running.remove(&run.running);
}
