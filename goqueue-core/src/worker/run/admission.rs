//! Decides whether this worker runs a job now.
//!
//! A job without a handler is released before any layer sees it (`leaving.rs`).

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    decision::Decision,
    leaving::{self, Lack, pause_of, spends_attempt},
};
use crate::{
    codec::DecodeError,
    context::{JobContext, RunningJob, longest_silence},
    dead_letter::DeadReason,
    error::{Error, Result},
    job::{EnvelopeError, Remains},
    queue::EXPIRES_AT,
    retry::TransientBackoff,
    worker::{
        Shared,
        hooks::{Admission, BeforeRun, Check, Refusal},
    },
};

/// How often a worker tries to read the state of a job. It then releases the job, so that jobs
/// which need no state store get the slot.
const MAX_FAILURES: u32 = 3;

/// Returns `Ok` if the handler is to be called now.
///
/// The checks come in this order:
///
/// 1. A job that needs a newer version or a missing key is left to other workers. No hook sees it,
///    since a hook might record something wrong for a job that it does not understand.
///    Test: `a_job_that_requires_a_newer_worker_waits_for_it`.
/// 2. The hooks `before_any_run` need no handler. So any worker ends a cancelled job, and a batch
///    learns of its job even if that becomes a dead letter in the next step.
///    Test: `a_packed_batch_can_be_cancelled_before_it_is_unpacked`.
/// 3. A job without a handler is left to other workers, for a limited time.
/// 4. The hooks `before_own_run` take what only a real run may use, such as a start of a rate.
/// 5. A payload that the codecs reject becomes a dead letter.
pub(super) async fn admit(shared: &Shared, context: &JobContext) -> Admission {
    let running = context.running();
    let job = context.envelope();

    if let Some(word) = job.not_understood() {
        return Err(leave_to_newer(shared, running, word));
    }
    if let Err(DecodeError::Missing(label)) = &context.plan().decoded {
        return Err(without_key(shared, running, label));
    }

    // A plain job uses no feature, and skips the hooks for speed. A job that has lost a worker is
    // not plain, since the history's hook still has to count the lost run.
    let is_plain = job.is_plain()
        && !job.headers.contains_key(EXPIRES_AT)
        && running.lost() == 0
        && !shared.is_attended(running);
    if !is_plain {
        ask(&shared.hooks.before_any_run, |hook| {
            hook.check(shared, context)
        })
        .await?;
    }

    if context.plan().handler.is_none() {
        return Err(Box::pin(without_handler(shared, context)).await);
    }
    if !is_plain {
        ask(&shared.hooks.before_own_run, |hook| {
            hook.check(shared, context)
        })
        .await?;
    }

    // Checked after the hooks, so that the job's batch, its parent and its outcome learn of the
    // dead letter.
    if let Err(error) = &context.plan().decoded {
        let error = format!("failed to decode payload: {error}");
        return Err(Refusal::Decided(Decision::dead(
            DeadReason::Undecodable,
            error,
        )));
    }

    Ok(())
}

/// Awaits a check of each hook, until one refuses the job.
pub(super) async fn ask<'a>(
    hooks: &'a [Arc<dyn BeforeRun>],
    check_of: impl Fn(&'a dyn BeforeRun) -> Option<Check<'a>>,
) -> Admission {
    for hook in hooks {
        if let Some(check) = check_of(&**hook) {
            check.await?;
        }
    }
    Ok(())
}

/// Returns what becomes of a job whose envelope cannot be decoded.
///
/// A newer version may have changed the type of a field. If the bytes name a requirement that this
/// version does not know, the job is not damaged, and waits for a newer worker.
pub(super) fn undecodable(shared: &Shared, running: &RunningJob, error: &EnvelopeError) -> Refusal {
    match Remains::of(running.body()).newer_requirement() {
        Some(requires) => leave_to_newer(shared, running, &requires),
        None => Refusal::Decided(Decision::dead(DeadReason::Undecodable, error.to_string())),
    }
}

/// Makes a check once. If the call fails, the job is released, but keeps its place in its group:
/// the next job of the group would need the same call.
///
/// While the state store is known to be away, the call is not made. Each job would otherwise hold
/// a slot until its call has timed out.
pub(crate) fn check_in_turn<'a>(
    shared: &'a Shared,
    context: &'a JobContext,
    check: impl Future<Output = Result<Admission>> + Send + 'a,
) -> Check<'a> {
    Box::pin(async move {
        if shared.is_store_away() {
            return Err(Refusal::InTurn(shared.without_store()));
        }

        let answer = shared.queue.within_deadline("check a job", check).await;
        answer.unwrap_or_else(|error| {
            if shared.may_warn_of_store() {
                tracing::warn!(%error, job = %context.id(), "failed to check whether a job may start; postponing it");
            }
            Err(Refusal::InTurn(shared.without_store()))
        })
    })
}

/// Makes a check that needs the state store, and repeats it after transient errors.
pub(crate) async fn ask_store<F: Future<Output = Result<Admission>>>(
    shared: &Shared,
    running: &RunningJob,
    decide: impl Fn() -> F,
) -> Admission {
    let id = running.lease().id;
    let mut backoff = TransientBackoff::new();
    let mut failures = 0;
    let give_up = Instant::now() + longest_silence(running.run_number());

    loop {
        // During an outage of the store, jobs that wait here would take all slots from the jobs
        // that need no store. So they are released.
        //
        // Where a release spends an attempt, a long outage would make dead letters of them. There
        // they keep their slots, for as long as a silent run would.
        let is_away = failures >= MAX_FAILURES || shared.is_store_away();
        if is_away && (!spends_attempt(shared) || Instant::now() >= give_up) {
            return Err(Refusal::Later(shared.without_store()));
        }
        if failures > 0 {
            tokio::select! {
                biased;
                () = sleep(backoff.next_pause()) => {}
                () = running.token().cancelled() => return Err(Refusal::Later(Duration::ZERO)),
            }
        }

        let error = match decide().await {
            Ok(admission) => return admission,
            Err(error) => error,
        };
        if !error.is_transient() {
            return Err(without_store(shared, running, &error));
        }

        if shared.may_warn_of_store() {
            tracing::warn!(%error, job = %id, "failed to read the state of a job; retrying");
        }
        failures += 1;
    }
}

/// Leaves a job to workers that can store its outcome, after an error that a retry would not cure.
///
/// This function and the next two use `Unknown` only to let the pauses grow, and to warn once a
/// minute. They pass `Duration::MAX` as the job's age, so that the age does not limit the pause.
fn without_store(shared: &Shared, running: &RunningJob, error: &Error) -> Refusal {
    let seen = shared.run.unknown.see(
        "tracked jobs",
        running.lease().id,
        Duration::MAX,
        Duration::ZERO,
    );
    if seen.is_news {
        tracing::warn!(
            %error, job = %running.lease().id,
            "this worker cannot store outcomes, leaving tracked jobs and batches to others"
        );
    }

    Refusal::Later(pause_of(shared, running, seen.waited))
}

/// Leaves a job to workers of a newer version, however long that takes.
fn leave_to_newer(shared: &Shared, running: &RunningJob, requires: &str) -> Refusal {
    // The space keeps this entry apart from job names, which cannot contain one.
    let seen = shared.run.unknown.see(
        &format!("requires {requires}"),
        running.lease().id,
        Duration::MAX,
        Duration::ZERO,
    );
    if seen.is_news {
        tracing::warn!(
            requires, job = %running.lease().id, queue = %running.lease().queue,
            "job was enqueued by a newer version of goqueue, leaving it for a worker that understands it"
        );
    }

    Refusal::Later(pause_of(shared, running, seen.waited))
}

/// Leaves a job to workers that can decode its payload, however long that takes.
fn without_key(shared: &Shared, running: &RunningJob, label: &str) -> Refusal {
    let lacks = format!("codec {label}");
    let seen = shared
        .run
        .unknown
        .see(&lacks, running.lease().id, Duration::MAX, Duration::ZERO);
    if seen.is_news {
        tracing::warn!(
            needs = label, job = %running.lease().id, queue = %running.lease().queue,
            "missing key or codec for job, leaving it for another worker"
        );
    }

    Refusal::Later(pause_of(shared, running, seen.waited))
}

async fn without_handler(shared: &Shared, context: &JobContext) -> Refusal {
    if let Some(pause) = leaving::pause(shared, context, Lack::Handler).await {
        return Refusal::Later(pause);
    }

    let name = context.name();
    let known = shared.run.job_names.join("`, `");
    let error = format!(
        "no handler for job `{name}`: this worker only handles `{known}`, and no other worker took \
         the job within {} (`worker.unknown_job_timeout`); if its type is in a crate `jobs`, add `use jobs as _;`",
        humantime::format_duration(shared.settings.unknown_job_timeout)
    );
    Refusal::Decided(Decision::dead(DeadReason::UnknownJob, error))
}
