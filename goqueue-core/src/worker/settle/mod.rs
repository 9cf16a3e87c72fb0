//! The third stage: sends the results of runs to the backend.
//!
//! Results are sent in groups without a timer: the next call begins when the last one is done, so a
//! single job is settled at once. A call that fails is repeated while the leases are valid. A group
//! that the backend refuses is split until the invalid settlement is alone.

// Files:
// - `result.rs` has `Run`, the result that passes through this stage.
// - `route.rs` takes it through `dead_letter.rs` and the recorders to the settler in this file.
// - `tries.rs` decides what a recorder does after an error.
// - `release.rs` returns jobs that have not started, in their order.

mod dead_letter;
mod release;
mod result;
mod route;
mod tries;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    slice,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use futures_util::FutureExt;
use tokio::{
    sync::{Notify, futures::OwnedNotified, mpsc},
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use self::route::Channel;
pub(super) use self::{
    release::release_all,
    result::measure,
    route::{record, submit},
};
pub(crate) use self::{
    result::{Counted, Run},
    route::{Onward, add_simultaneous},
    tries::Tries,
};
use super::{
    Settings, Shared,
    fetch::{GATHER, plan::MOST_JOBS},
    hooks::Hooks,
    in_place, pass_panic_on,
};
use crate::{
    dead_letter::DeadLetters,
    driver::{LeaseOutcome, Verdict},
    error::{Error, Result},
    retry::TransientBackoff,
    telemetry::{JobMetrics, JobOutcome},
};

/// The maximum number of verdicts to take from the channel at once. A call has at most twice as
/// many.
const MAX_GROUP: usize = 512;

/// The number of failed calls after which a ping checks whether the backend is reachable at all.
const MAX_FAILURES: u32 = 3;

/// The maximum number of settlements that are retried in the background. With more, the worker
/// waits.
const MAX_REFUSED: usize = 1_000;

/// The number of results that may wait for a recorder before their jobs keep their slots.
const MAX_UNRECORDED: usize = 256;

/// A callback for the metrics of settled runs.
pub(super) type OnComplete = Arc<dyn Fn(&JobMetrics) + Send + Sync>;

/// The state that belongs to this stage of the worker.
pub(super) struct Stage {
    sink: Option<Arc<dyn DeadLetters>>,
    on_complete: Vec<OnComplete>,
    /// One for each recorder.
    recorders: Vec<Channel>,
    settler: Channel,
    /// Notified when reserving works again after a failure.
    pub(super) reached: Arc<Notify>,
}

/// The other ends of the channels of this stage.
#[derive(Debug)]
pub(super) struct Receivers {
    pub(super) recorders: Vec<mpsc::Receiver<Run>>,
    pub(super) settler: Settler,
}

impl Stage {
    pub(super) fn new(
        settings: &Settings,
        hooks: &Hooks,
        sink: Option<Arc<dyn DeadLetters>>,
        on_complete: Vec<OnComplete>,
    ) -> (Self, Receivers) {
        let room_for = |ahead: usize| (settings.concurrency + ahead).clamp(64, 4096);
        let (settler, settled) = match settings.prefetch {
            0 if settings.reserve_ahead && settings.concurrency > 1 => {
                Channel::new(room_for(0), room_for(MOST_JOBS / 2) - room_for(0))
            }
            jobs => Channel::new(room_for(jobs.into()), 0),
        };

        let channels = hooks.recorders.iter();
        let channels = channels.map(|_| Channel::new(MAX_UNRECORDED, 0));
        let (recorders, recorded) = channels.unzip();

        let stage = Self {
            sink,
            on_complete,
            recorders,
            settler,
            reached: Arc::default(),
        };
        (
            stage,
            Receivers {
                recorders: recorded,
                settler: Settler(settled),
            },
        )
    }

    /// Passes a run directly to the settler.
    pub(super) fn send(&self, run: Run) -> impl Future<Output = ()> {
        self.settler.send(run)
    }

    /// Ends the stage after the results that it has. Only the first channel is closed here. Each
    /// recorder closes the next one when it ends (`route::record`).
    pub(super) fn close(&self) {
        self.channel(0).close();
    }

    /// Returns the channel of a recorder, or that of the settler after the last one.
    fn channel(&self, at: usize) -> &Channel {
        self.recorders.get(at).unwrap_or(&self.settler)
    }
}

/// Settles jobs in batches. While one call is in progress, the results for the next one accumulate,
/// so a single job never waits for others.
#[derive(Debug)]
pub(crate) struct Settler(mpsc::Receiver<Run>);

impl Settler {
    pub(crate) async fn run(mut self, shared: Arc<Shared>) {
        let mut group = Vec::new();
        // Dropped with this task, which aborts the retries.
        let mut refused = JoinSet::new();
        let full_call = shared.queue.capabilities().batch.full_call;

        while self.0.recv_many(&mut group, MAX_GROUP).await > 0 {
            add_simultaneous(&mut self.0, &mut group, MAX_GROUP).await;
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
async fn settle(shared: &Arc<Shared>, mut group: Vec<Run>, refused: &mut JoinSet<()>) {
    let mut unleased = Vec::from_iter(group.extract_if(.., |run| run.running.is_in_place()));
    if !unleased.is_empty() {
        Box::pin(in_place::remove(shared, &mut unleased)).await;
        finish(shared, &mut unleased);
    }

    let mut groups = Vec::from_iter((!group.is_empty()).then_some(group));
    while let Some(mut group) = groups.pop() {
        let Err(error) = settle_group(shared, &mut group).await else {
            continue;
        };

        let run = match <[Run; 1]>::try_from(group) {
            Ok([run]) => run,
            Err(mut group) => {
                tracing::debug!(%error, runs = group.len(), "failed to settle batch; splitting it");
                let second = group.split_off(group.len() / 2);
                groups.extend([second, group]);
                continue;
            }
        };

        while let Some(ended) = refused.try_join_next() {
            ended.unwrap_or_else(pass_panic_on);
        }
        if refused.len() >= MAX_REFUSED {
            refused.join_next().await;
        }

        refused.spawn(retry_settlement(Arc::clone(shared), run, error).boxed());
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
    // After a failure, this guard keeps the worker unhealthy until the function returns.
    let mut _failing = None;

    loop {
        let Err(error) = try_settle(shared, group).await else {
            return Ok(());
        };
        if !error.is_transient() {
            return Err(error);
        }

        shared.health.bad(&error);
        _failing = Some(shared.health.failing(&error));

        // A backend that closes the connection because a call is too large looks like a lost
        // connection.
        let may_be_refused = group.iter().all(|run| run.failures >= MAX_FAILURES);
        if may_be_refused && shared.driver().ping().await.is_ok() {
            return Err(error);
        }

        pauses.next().await;
    }
}

/// Makes one call for a batch, which is empty afterwards unless the call fails.
async fn try_settle(shared: &Shared, group: &mut Vec<Run>) -> Result<()> {
    for run in group.iter() {
        debug_assert!(!run.running.is_in_place(), "worker rule 4");
        run.running.is_settling.store(true, Relaxed);
    }

    let codecs = shared.queue.codecs();
    let settlements = group.iter().map(|run| run.settlement(codecs)).collect();
    let asked = Instant::now();
    let outcomes = shared.driver().settle(settlements).await;
    // Some jobs may have been settled, even if the error is permanent.
    let outcomes = outcomes.inspect_err(|_| group.iter_mut().for_each(|run| run.failures += 1))?;
    shared.stats.settle.note(asked.elapsed());

    for (run, outcome) in group.iter_mut().zip(&outcomes) {
        confirm(shared, run, *outcome);
    }

    group.truncate(outcomes.len());
    finish(shared, group);
    group.clear();
    Ok(())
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
            source: Arc::clone(&shared.settle.reached),
            reached: Box::pin(Arc::clone(&shared.settle.reached).notified_owned()),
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

/// Changes the outcome of a run to `LeaseLost` if the backend has rejected its lease.
fn confirm(shared: &Shared, run: &mut Run, outcome: LeaseOutcome) {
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
        finish(shared, slice::from_mut(&mut run));
    }
}

/// Counts and reports finished runs.
fn finish(shared: &Shared, runs: &mut [Run]) {
    for hook in &shared.hooks.at_end {
        hook.settled(shared, runs);
    }

    let overdraft = shared.queue.overdraft();
    for run in runs {
        let counted = run.counted_outcome();
        if let Some(outcome) = counted {
            shared.stats.count(outcome);
        }
        if run.decision.verdict == Verdict::Ack && run.decision.outcome != JobOutcome::LeaseLost {
            overdraft.repay(run.running.body().len());
        }

        if let (Some(metrics), Some(outcome)) = (&mut run.metrics, counted) {
            metrics.outcome = outcome;
            for on_complete in &shared.settle.on_complete {
                if catch_unwind(AssertUnwindSafe(|| on_complete(metrics))).is_err() {
                    tracing::error!(job = %metrics.id, "`on_job_complete` callback panicked");
                }
            }
        }

        // Last, so that a drained worker has reported everything.
        debug_assert!(shared.running.has(&run.running), "worker rule 1");
        shared.running.remove(&run.running);
    }
}
