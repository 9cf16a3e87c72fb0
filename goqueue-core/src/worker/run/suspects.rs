//! Tells a job that kills its workers from the jobs that were lost with it.
//!
//! A job becomes a *suspect* when one more lost worker would make it a dead letter. The fetcher keeps
//! nothing else of the reservation that brings a suspect, and reserves no more until it has ended. It
//! starts when the worker's other jobs have ended, so a crash during its run is its own.
//!
//! A suspect can also be lost before it starts. So a record in the state store marks its run, and only a
//! job that has left this record behind becomes a dead letter.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock, Weak},
    time::Duration,
};

use tokio::{
    runtime::{Handle, Id},
    sync::{Mutex, OwnedMutexGuard},
    time::{Instant, sleep, timeout},
};

use super::{admission::ask, decision::Decision, deliveries::limit_of_suspect};
use crate::{
    context::{Interruption, JobContext, RunningJob},
    dead_letter::DeadReason,
    driver::{Record, RecordKey, WriteCondition},
    error::Result,
    store::{Labels, OnMove, Owner, RecordKind, Write},
    worker::{
        Shared,
        hooks::{Admission, Refusal},
    },
};

/// How long a suspect below the limit waits for other jobs, which may take hours. It then runs beside them.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long the record of a run is kept. If no worker gets the job by then, it runs alone once more.
const KEPT: Duration = Duration::from_secs(14 * 24 * 3600);

/// Returns whether a job has to run alone.
pub(crate) fn is_suspect(shared: &Shared, job: &RunningJob) -> bool {
    if !shared.queue.capabilities().lost_deliveries {
        return limit_of_suspect(shared, job).is_some();
    }
    job.lost() > 0 && job.lost() >= shared.settings.max_lost_workers - 1
}

/// Returns the position of the suspect that runs first.
pub(crate) fn choose(shared: &Shared, jobs: &[Arc<RunningJob>]) -> Option<usize> {
    let mut suspects = (0..jobs.len()).filter(|at| is_suspect(shared, &jobs[*at]));
    if shared.queue.capabilities().release_without_attempt {
        return suspects.next();
    }
    // The others spend a delivery. If the same job went first after each crash, all would reach their limit together.
    let turn = jobs[suspects.clone().next()?].attempt() as usize;
    suspects.cycle().nth(turn % jobs.len())
}

/// Returns the error for its dead letter if a suspect has reached its limit.
fn limit_reached(shared: &Shared, job: &RunningJob) -> Option<String> {
    let (can, lost) = (shared.queue.capabilities(), job.lost());
    if can.lost_deliveries {
        return (lost >= shared.settings.max_lost_workers).then(|| {
            format!(
                "the worker was lost {lost} times while running this job (killed, crashed or \
                 disconnected): the job may be the cause and is not retried"
            )
        });
    }
    (job.attempt() > limit_of_suspect(shared, job)?).then(|| {
        format!(
            "the worker was lost: the job is unfinished after {} deliveries, which has used up \
             `max_attempts` (driver `{}` counts lost workers as attempts)",
            job.attempt() - 1,
            can.driver
        )
    })
}

/// Dead-letters a suspect, or awaits `run` when no other job is running.
pub(super) async fn run_alone(
    shared: &Shared,
    context: &JobContext,
    run: impl Future<Output = Decision>,
) -> Result<Decision, Refusal> {
    isolate(shared, context, run).await.unwrap_or_else(|error| {
        tracing::warn!(%error, job = %context.id(), "failed to isolate job");
        Err(Refusal::Later(shared.without_store()))
    })
}

/// After an error of the state store, the job has not started.
async fn isolate(
    shared: &Shared,
    context: &JobContext,
    run: impl Future<Output = Decision>,
) -> Result<Result<Decision, Refusal>> {
    let job: &RunningJob = context.running();
    let lost = job.lost();
    let error = limit_reached(shared, job);
    let is_at_limit = error.is_some();
    if let Some(error) = error
        && was_lost_alone(shared, job).await?
    {
        return Ok(Ok(Decision::dead(DeadReason::WorkerLost, error)));
    }
    tracing::warn!(
        job = %job.lease().id, queue = %job.lease().queue, lost,
        "job may have killed its workers; running it alone"
    );
    let alone = async {
        shared.running.alone(job).await;
        lock_runtime().await
    };
    let patience = if is_at_limit { Duration::MAX } else { PATIENCE };
    let wait = async {
        let lock = unless_stopped(shared, job, timeout(patience, alone)).await?;
        admit_again(shared, context).await.map(|()| lock)
    };
    let lock = match wait.await {
        Ok(lock) => lock,
        Err(refusal) => return Ok(Err(refusal)),
    };
    if lock.is_err() {
        shared.running.end_isolation(job);
        return Ok(Ok(run.await));
    }
    if let Err(error) = mark(shared, job, Some(Record::new(b"{}".to_vec()))).await {
        // The write may have taken effect.
        unmark(shared, job).await;
        return Err(error);
    }
    let decision = run.await;
    if job.interruption() != Some(Interruption::LeaseLost) {
        unmark(shared, job).await;
    }
    Ok(Ok(decision))
}

/// Awaits `wait`, unless the worker or the job is stopped first.
async fn unless_stopped<T>(
    shared: &Shared,
    job: &RunningJob,
    wait: impl Future<Output = T>,
) -> Result<T, Refusal> {
    tokio::select! {
        biased;
        () = shared.stop.cancelled() => Err(Refusal::Later(Duration::ZERO)),
        () = job.token().cancelled() => Err(Refusal::Later(Duration::ZERO)),
        done = wait => Ok(done),
    }
}

/// Checks what may have changed while the job waited. It waits here for a turn that is near: if it were released, it would
/// have to wait for the other jobs again, and miss that turn.
async fn admit_again(shared: &Shared, context: &JobContext) -> Admission {
    let began = Instant::now();
    loop {
        if !shared.may_still_start(context) {
            return Err(Refusal::Later(Duration::ZERO));
        }
        let hooks = &shared.hooks.before_own_run;
        match ask(hooks, |hook| hook.check_suspect(shared, context)).await {
            Err(Refusal::InTurn(wait))
                if began.elapsed() + wait <= PATIENCE && !shared.is_store_away() =>
            {
                unless_stopped(shared, context.running(), sleep(wait)).await?;
            }
            answer => return answer,
        }
    }
}

/// Returns whether a worker was lost while it ran only this job. Without a state store the count decides,
/// and so it does with a limit of 1, which allows no second run, and where the count also limits snoozes.
async fn was_lost_alone(shared: &Shared, job: &RunningJob) -> Result<bool> {
    let can = shared.queue.capabilities();
    let limits_snoozes = !can.lost_deliveries && !can.release_without_attempt;
    match shared.queue.optional_store() {
        Some(store) if shared.settings.max_lost_workers > 1 && !limits_snoozes => {
            Ok(store.read_one(&key(job)).await?.is_some())
        }
        _ => Ok(true),
    }
}

async fn mark(shared: &Shared, job: &RunningJob, record: Option<Record>) -> Result<()> {
    let Some(store) = shared.queue.optional_store() else {
        return Ok(());
    };
    let expiry = record.as_ref().map(|_| KEPT);
    let write = Write::raw(key(job), WriteCondition::Always, record);
    store.write_one(write.expires_in(expiry)).await.map(drop)
}

async fn unmark(shared: &Shared, job: &RunningJob) {
    if let Err(error) = mark(shared, job, None).await {
        tracing::warn!(%error, job = %job.lease().id, "failed to record the end of an isolated run");
    }
}

pub(crate) const SUSPECT: RecordKind = RecordKind {
    name: "suspect",
    owner: Owner::Job,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

fn key(job: &RunningJob) -> RecordKey {
    SUSPECT.key(job.lease().id.to_string())
}

/// Waits until no other worker of this runtime runs a suspect, since a crash would end both.
async fn lock_runtime() -> OwnedMutexGuard<()> {
    type Locks = HashMap<Id, Weak<Mutex<()>>>;
    static LOCKS: LazyLock<parking_lot::Mutex<Locks>> = LazyLock::new(Default::default);
    let lock = {
        let mut locks = LOCKS.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let known = locks.entry(Handle::current().id()).or_default();
        let lock = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&lock);
        lock
    };
    lock.lock_owned().await
}
