use std::time::Duration;

use tokio::time::sleep;

use super::{decision::Decision, unknown::pause};
use crate::{
    context::JobContext,
    control::watch::confirm_cancelled,
    dead_letter::DeadReason,
    error::{Error, Result},
    job::membership::Role,
    outcome::recorder::final_decision,
    retry::TransientBackoff,
    worker::{lease::running::RunningJob, shared::Shared},
};

/// How many deliveries beyond `max_attempts` a job may have if the backend counts released jobs as
/// attempts. A day without a handler takes 17 of them, since each pause is as long as all previous
/// ones together.
const GIVEN_BACK: u32 = 20;

/// How often to try to read the outcome of a tracked job before its slot is left to jobs that need no store.
const MAX_FAILURES: u32 = 3;
pub(super) const WITHOUT_STORE: Duration = Duration::from_secs(5);

/// Whether this worker runs a job now.
pub(super) enum Admission {
    Run,
    /// The job is released for this long.
    Later(Duration),
    /// Likewise, but it keeps its place in its group, since the next job would have to wait too.
    InTurn(Duration),
    Never(Decision),
}

pub(super) async fn admit(
    shared: &Shared,
    running: &RunningJob,
    context: &JobContext,
) -> Admission {
    if let Some(word) = context.envelope().not_understood() {
        return Admission::Later(leave_to_newer(shared, running, word));
    }
    let batch = context.envelope().batch.as_deref();
    let by_batch = match batch {
        Some(of) if !shared.batches.admit_at_once(running, of) => {
            Box::pin(ask_store(shared, running, || {
                shared.batches.admit(context, of)
            }))
            .await
        }
        _ => Admission::Run,
    };
    let is_refused = !matches!(by_batch, Admission::Run);
    if is_refused && running.member().is_none() {
        // A surplus copy must not store an outcome for the one that runs.
        return by_batch;
    }
    // First, so that the outcome of a job that does not run is stored as well.
    if let Some(keep) = context.envelope().tracked_for {
        // If this worker is lost before it acknowledges the job, the next one has to find the outcome.
        let keep = keep.max(shared.settings.lease);
        running.track(context.name(), keep, &shared.outcomes.reported);
    }
    if is_refused {
        return by_batch;
    }
    if shared.controls.is_listed(context) {
        // Boxed, so that the futures of all other jobs stay small.
        let Some(is_cancelled) = Box::pin(confirm_cancelled(shared, running)).await else {
            return Admission::Later(WITHOUT_STORE);
        };
        if is_cancelled {
            tracing::info!(job = %context.id(), name = context.name(), "job was cancelled; not running it");
            return Admission::Never(Decision::cancelled());
        }
    }
    if shared.controls.is_paused(&running.lease().queue) {
        return Admission::Later(Duration::ZERO);
    }
    if batch.is_some_and(|of| of.role == Role::Start) {
        return Box::pin(ask_store(shared, running, || shared.batches.start(context))).await;
    }
    if !shared.run.has_handler(context.name()) {
        return without_handler(shared, running, context);
    }
    if super::options::need_check(context)
        && let Some(refusal) = Box::pin(super::options::check(&shared.queue, context)).await
    {
        return refusal;
    }
    if let Some(error) = lost_too_often(shared, running, context) {
        return Admission::Never(Decision::dead(DeadReason::WorkerLost, error));
    }
    match running.tracked() {
        None => Admission::Run,
        Some(_) if running.is_without_record() => Admission::Run,
        // Its last worker may have been lost after storing the outcome, or it was enqueued twice.
        Some(_) => {
            Box::pin(ask_store(shared, running, || {
                final_decision(shared, running)
            }))
            .await
        }
    }
}

/// Admits a job unless `decide`, which needs the state store, ends it.
async fn ask_store<F: Future<Output = Result<Option<Decision>>>>(
    shared: &Shared,
    running: &RunningJob,
    decide: impl Fn() -> F,
) -> Admission {
    let (id, mut backoff) = (running.lease().id, TransientBackoff::new());
    let mut failures = 0;
    loop {
        let error = match decide().await {
            Ok(None) => return Admission::Run,
            Ok(Some(decision)) => return Admission::Never(decision),
            Err(error) => error,
        };
        if !error.is_transient() {
            return without_store(shared, running, &error);
        }
        tracing::warn!(%error, job = %id, "failed to read the state of a job; retrying");
        failures += 1;
        if failures >= MAX_FAILURES && !spends_attempt(shared) {
            return Admission::Later(WITHOUT_STORE);
        }
        tokio::select! {
            biased;
            () = sleep(backoff.next_pause()) => {}
            () = running.token().cancelled() => return Admission::Later(Duration::ZERO),
        }
    }
}

/// Leaves a job to workers that can store its outcome.
fn without_store(shared: &Shared, running: &RunningJob, error: &Error) -> Admission {
    let seen = shared
        .run
        .unknown
        .see("tracked jobs", Duration::MAX, Duration::ZERO);
    if seen.is_news {
        tracing::warn!(
            %error, job = %running.lease().id,
            "this worker cannot store outcomes, leaving tracked jobs and batches to others"
        );
    }
    Admission::Later(pause_of(shared, running, seen.waited))
}

/// Leaves a job to workers of a newer version, however long that takes. Returns for how long to release it.
pub(super) fn leave_to_newer(shared: &Shared, running: &RunningJob, requires: &str) -> Duration {
    // No job name contains a space.
    let seen = shared.run.unknown.see(
        &format!("requires {requires}"),
        Duration::MAX,
        Duration::ZERO,
    );
    if seen.is_news {
        tracing::warn!(
            requires, job = %running.lease().id, queue = %running.lease().queue,
            "job was enqueued by a newer version of goqueue, leaving it for a worker that understands it"
        );
    }
    pause_of(shared, running, seen.waited)
}

/// Returns for how long to release a job that this worker has seen waiting for this long.
fn pause_of(shared: &Shared, running: &RunningJob, waited: Duration) -> Duration {
    if !spends_attempt(shared) {
        return pause(waited, false);
    }
    // Workers forget and restart. The pauses have to double nevertheless, or the job uses up its deliveries.
    let doubled = Duration::from_secs(2_u64.saturating_pow(running.attempt()) / 2);
    let waited = waited.max(doubled.min(running.lease().id.age()));
    let longest = shared.queue.capabilities().delay.max;
    pause(waited, true).min(longest.unwrap_or(Duration::MAX))
}

fn spends_attempt(shared: &Shared) -> bool {
    !shared.queue.capabilities().release_without_attempt
}

fn without_handler(shared: &Shared, running: &RunningJob, context: &JobContext) -> Admission {
    let name = context.name();
    let age = crate::system::now().duration_since(context.enqueued_at());
    let age = age.unwrap_or_default();
    // Where pauses grow without a limit, a job that comes back may have been away for most of its life.
    let is_back = spends_attempt(shared) && running.attempt() > 1;
    let away = if is_back { age } else { Duration::ZERO };
    let seen = shared.run.unknown.see(name, age, away);
    let patience = shared.settings.unknown_job_timeout;
    if seen.waited >= patience {
        let known = shared.run.job_names.join("`, `");
        let error = format!(
            "no handler for job `{name}`: this worker only handles `{known}`, and no other worker took \
             the job within {} (`worker.unknown_job_timeout`)",
            humantime::format_duration(patience)
        );
        return Admission::Never(Decision::dead(DeadReason::UnknownJob, error));
    }
    if seen.is_news {
        tracing::warn!(
            name, job = %context.id(), queue = context.queue(), known = ?shared.run.job_names,
            "no handler for job, leaving it for another worker"
        );
    }
    let delay = pause_of(shared, running, seen.waited);
    if seen.waited.is_zero() {
        // Workers that restart would otherwise use up the job's deliveries.
        return Admission::Later(delay);
    }
    Admission::Later(delay.min(pause(patience - seen.waited, true)))
}

/// Returns an error if the job may have killed too many workers to run it again, on a backend that
/// does not count them. For the others, see [`suspects`](super::suspects).
fn lost_too_often(shared: &Shared, running: &RunningJob, context: &JobContext) -> Option<String> {
    let can = shared.queue.capabilities();
    if can.lost_deliveries {
        return None;
    }
    let (attempt, most) = (running.attempt(), context.max_attempts());
    let spare = if can.release_without_attempt {
        0
    } else {
        // One delivery for each time that the wait has doubled.
        GIVEN_BACK.max(running.lease().id.age().as_secs().max(1).ilog2() + 3)
    };
    (attempt > most.saturating_add(spare)).then(|| {
        format!(
            "the worker was lost: the job is unfinished after {} deliveries, and `max_attempts` is \
             {most} (driver `{}` counts lost workers as attempts)",
            attempt - 1,
            can.driver
        )
    })
}
