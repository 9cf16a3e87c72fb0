//! Calls the handler of a job, and turns its answer into a decision.
//!
//! A handler that is told to stop gets [`CANCEL_GRACE`] before its future is dropped. An ordinary
//! error in this time is not a failure, since it most likely only reports the stop. The exception
//! is a run that an operator stops, which is meant to fail.
//!
//! An *attachment* is a value that a feature holds for one run, such as the permit of a limit or
//! the journal of its steps. See [`Attachment`](crate::context::Attachment).

use std::{
    any::Any,
    future::{pending, poll_fn},
    panic::AssertUnwindSafe,
    pin::pin,
    slice,
    time::Duration,
};

use futures_util::FutureExt;
use tokio::time::sleep;
use tower::Service;

use super::{
    activity::note_wait_for_job,
    decision::{Decision, decide, shortened},
    leaving::{self, Lack, Mismatch},
    stopping::{has_timed_out, has_yielded_to_shutdown},
    suspects::excuses,
};
use crate::{
    codec::without_reply,
    context::{Interruption, JobContext, Overrun, RunningJob},
    job::{JobError, JobErrorKind, JobResult},
    middleware::JobRequest,
    queue::JobScope,
    telemetry::JobOutcome,
    worker::{CANCEL_GRACE, Shared, TimedPolls},
};

/// The error of a run that an operator has stopped.
const STOPPED: &str = "the run was stopped by an operator";

/// Runs an admitted job, and returns what is to become of it.
///
/// The order of the stages matters:
///
/// 1. [`call`] runs the layers and the handler. It is called a second time only if the payload is
///    unreadable and the job has waited long enough for a worker that can read it. With such a
///    payload, neither call reaches the handler, so the handler never runs twice.
/// 2. The run waits for the threads that the handler has left behind. Only then do its attachments
///    end, so a thread counts against a limit for as long as it works.
/// 3. The `AtEnd` hooks are called in three passes: `failed` may still stop the job, `revise` may
///    change the decision, and `stays` learns the final one. A run that succeeds calls none.
pub(super) async fn run(shared: &Shared, context: &JobContext) -> Decision {
    let running = context.running();

    // The permit of a limit may have expired since the claim. Another worker may use it by now.
    if !running.attachments.iter().all(|value| value.begin()) {
        return Decision::released();
    }

    let mut answer = call(shared, context).await;
    if let Some(Mismatch(error)) = running.attachments.get() {
        if let Some(delay) = Box::pin(leaving::pause(shared, context, Lack::Payload(error))).await {
            running.end_attachments();
            return Decision::released_for(delay);
        }

        // No worker has read the payload in time. The first call has answered with a snooze, so
        // that no layer counts a failure while the job only waits. The second call answers with
        // the error, so the layers see it and the job becomes a dead letter.
        answer = Box::pin(call(shared, context)).await;
    }

    // A hanging handler that an operator has stopped gives no answer. Without an error in its
    // place, the job would be released: it would spend no attempt, and keep no trace of the stop.
    if running.is_run_stopped() && answer.as_ref().is_none_or(is_failure) {
        answer = Some(Err(JobError::from(STOPPED)));
    }

    if let Some(threads) = running.abandon_threads(time_for_threads(context)) {
        let job = context.id();
        let name = context.name();
        tracing::warn!(%job, name, "a run has ended before its blocking work; the job waits for that");

        // A timeout drops a handler that awaits `cx.blocking(convert)`, but `convert` goes on. If
        // the job were settled now, its next run could begin beside that thread. So the job waits,
        // even when the worker stops.
        let threads = shared.threads.track_future(threads);
        Box::pin(wait_for_threads(shared, running, threads)).await;
    }

    // The work is over, so its permit is freed before the hooks make their calls.
    running.end_attachments();

    let Some(answer) = answer else {
        return stopped(running, None);
    };

    // The first pass of hooks comes before `is_void`, since it may still stop the job. The job may
    // have been cancelled since the worker's last poll, and must then not be retried.
    // Test: `a_job_that_fails_after_its_cancellation_is_cancelled`.
    if answer.is_err() {
        for hook in &shared.hooks.at_end {
            hook.failed(shared, running).await;
        }
    }
    if is_void(shared, running, &answer) {
        return stopped(running, answer.err());
    }

    let plan = context.plan();
    let mut decision = decide(
        &answer,
        context.id(),
        running.run_number(),
        plan.max_attempts,
        &plan.retry,
    );

    // The second pass may change a decision to run the job again. For example, a job that was
    // replaced during its run ends instead.
    if let JobOutcome::Retried(_) | JobOutcome::Snoozed(_) = decision.outcome {
        for hook in &shared.hooks.at_end {
            hook.revise(shared, context, &mut decision).await;
        }
    }

    if let Err(error) = &answer {
        log_error(context, error, decision.outcome);
    }

    // The third pass needs the final decision, so it cannot be part of the second. It stores what
    // has to outlast the run, such as the index of the job's steps. That has to happen before the
    // job is settled, since from then on another process may remove the job, and look for them.
    // Test: `a_job_that_is_removed_just_after_a_failed_run_leaves_no_step`.
    if let JobOutcome::Retried(_) | JobOutcome::Snoozed(_) | JobOutcome::Dead(_) = decision.outcome
    {
        for hook in &shared.hooks.at_end {
            hook.stays(shared, running, decision.outcome).await;
        }
    }

    decision
}

/// Returns for how long the threads of a run that has ended may go on, before the worker reports
/// them as hanging.
///
/// After a timeout, or a stop by an operator, they are overdue already. A handler that has only
/// returned early may have left a healthy thread behind, which gets the job's whole timeout.
fn time_for_threads(context: &JobContext) -> Duration {
    let running = context.running();
    if has_timed_out(running) || running.is_run_stopped() {
        Duration::ZERO
    } else {
        context.timeout().unwrap_or(Duration::MAX)
    }
}

/// Waits for the threads that a run has left behind.
///
/// If a shutdown begins meanwhile, the supervisor will probably kill the process, and the backend
/// counts a lost worker for the job. A few deploys would so make a suspect of a healthy job.
/// Therefore the worker first records that this loss does not count.
async fn wait_for_threads(shared: &Shared, job: &RunningJob, threads: impl Future<Output = ()>) {
    let excuse = async {
        shared.stop.cancelled().await;
        excuses::excuse_shutdown(shared, job).await;
        pending::<()>().await;
    };

    tokio::select! {
        biased;
        () = threads => {}
        () = excuse => {}
    }
}

/// Returns whether an answer does not count, because the handler was stopped.
/// Also remembers a success that came after the lease was lost, so that a redelivery need not run.
fn is_void(shared: &Shared, running: &RunningJob, answer: &JobResult) -> bool {
    match running.interruption() {
        // The grace period of a shutdown does not interrupt the job, but its handler may give up:
        // `cx.stopping().await; return Err("stopped".into())`. A deploy must spend no attempt.
        None => is_failure(answer) && has_yielded_to_shutdown(running),
        // No error counts here: a cancelled job must neither snooze nor become a dead letter, and
        // the error of a job whose handler was not called only carries a delay.
        Some(Interruption::Cancelled | Interruption::Uncalled) => answer.is_err(),
        // A permanent error, a discard or a snooze is the handler's own decision, and stands.
        Some(Interruption::Shutdown | Interruption::Revoked) => is_failure(answer),
        Some(Interruption::LeaseLost) => {
            // The job can no longer be settled. If this worker gets it again, it acknowledges the
            // job without a second run.
            // Test: `a_job_that_succeeds_after_its_lease_was_lost_does_not_run_again`.
            //
            // That shortcut passes no recorder, so a batch would never learn that its job has
            // ended. A job whose end has to be recorded runs again instead.
            // Test: `a_late_success_that_has_to_be_recorded_runs_again`.
            let mut recorders = shared.hooks.recorders.iter();
            if answer.is_ok() && !recorders.any(|hook| hook.wants(running, &Decision::succeeded()))
            {
                shared.running.succeeded_late(running.lease().id);
            }
            true
        }
    }
}

/// Calls the middleware stack with the timeout, and catches panics. Returns `None` if the handler
/// did not stop in time, or the worker was aborted.
async fn call(shared: &Shared, context: &JobContext) -> Option<JobResult> {
    let running = context.running();
    let mut service = shared.run.service.clone();
    let request = JobRequest::new(context.clone());

    // Inside the block, to catch handlers that panic before their first await as well.
    let handler = async move { service.call(request).await };
    let mut handler = pin!(AssertUnwindSafe(handler).catch_unwind());

    // Each poll is timed, to find handlers that block their thread. The scope notices a handler
    // that awaits another job, and so keeps its slot without working.
    let mut polls = TimedPolls::default();
    let mut scope = JobScope::of(&running.lease().queue, context.envelope());
    let guarded = poll_fn(move |task| {
        polls.poll(shared, context, task, |task| {
            running.attachments.iter().for_each(|value| value.enter());
            let awaited_job = scope.awaits_job();
            let polled = scope.enter(|| handler.poll_unpin(task));
            running.attachments.iter().for_each(|value| value.leave());

            if scope.awaits_job() != awaited_job {
                note_wait_for_job(context, scope.awaits_job());
            }
            polled
        })
    });
    let mut guarded = pin!(guarded);

    let limited = async {
        let timeout = context.plan().timeout;
        match timeout
            .apply(slice::from_ref(context), guarded.as_mut())
            .await
        {
            Ok(ended) => answer_of(ended),
            // The timeout of a job with a bulk handler applies to each call of that handler, and not to
            // the time in which the job waits for others to join it.
            Err(_) if running.has_own_timeout() => answer_of(guarded.await),
            Err(overrun) => {
                // A handler that watches `cx.stopping()` gets a moment to clean up. Its answer is ignored.
                context.time_out(guarded).await;
                Err(error_of(shared, context, overrun))
            }
        }
    };

    // A handler that is told to stop gets a moment to clean up before it is dropped.
    let overdue = async {
        running.handler_token().cancelled().await;
        // A timeout also cancels that token, but the code that applies the timeout drops the handler. The
        // layers around a `TimeoutLayer` may still be at work, so only a stop of the whole job ends them.
        if has_timed_out(running) && !running.is_run_stopped() {
            running.token().cancelled().await;
        }
        sleep(CANCEL_GRACE).await;
    };

    // The handler is polled first, so an answer that is ready counts even at the last moment.
    tokio::select! {
        biased;
        answer = limited => Some(answer),
        () = overdue => None,
        () = shared.abort.cancelled() => None,
    }
}

/// Returns the error of a run that has taken too long. An endpoint has other cures than a handler.
#[cold]
fn error_of(shared: &Shared, job: &JobContext, overrun: Overrun) -> JobError {
    let queue = &job.running().lease().queue;
    match overrun {
        Overrun::Silence(time) if shared.registry().is_remote(job.name(), queue) => format!(
            "stopped after {} without a reply; if the endpoint is only slow, let it answer 202 and \
             report its progress, or set `worker.timeout`",
            humantime::format_duration(time)
        ),
        _ => overrun.to_string(),
    }
    .into()
}

fn answer_of(ended: Result<Result<(), crate::error::BoxError>, Box<dyn Any + Send>>) -> JobResult {
    match ended {
        Ok(answer) => answer.map_err(JobError::from),
        Err(panic) => Err(JobError::from(format!(
            "panicked: {}",
            panic_message(&*panic)
        ))),
    }
}

/// Returns the text of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    if let Some(text) = panic.downcast_ref::<&'static str>() {
        text
    } else if let Some(text) = panic.downcast_ref::<String>() {
        text
    } else {
        "(the panic carried no text)"
    }
}

/// Returns whether the answer is an ordinary error, after which a job is retried if it has attempts
/// left.
fn is_failure(answer: &JobResult) -> bool {
    answer
        .as_ref()
        .is_err_and(|error| matches!(error.kind(), JobErrorKind::Retry | JobErrorKind::RetryIn(_)))
}

/// Returns the decision for a job that was stopped before it finished.
fn stopped(running: &RunningJob, error: Option<JobError>) -> Decision {
    let mut decision = match running.interruption() {
        Some(Interruption::Cancelled) => Decision::cancelled(),
        // Forwarding puts a job back for a while if its endpoint is away (`JobContext::put_back`).
        // Without that delay, the worker would claim the job again at once.
        Some(Interruption::Uncalled) => match error.as_ref().map(JobError::kind) {
            Some(JobErrorKind::Snooze(delay)) => Decision::released_for(delay),
            _ => Decision::released(),
        },
        _ => {
            // The history counts such runs, to show a job that each deploy interrupts.
            running.note_interruption();
            Decision::released()
        }
    };

    decision.error = error.map(|error| error.message().into());
    if running.interruption() == Some(Interruption::LeaseLost) {
        decision.outcome = JobOutcome::LeaseLost;
    }
    decision
}

/// Logs results other than success. A dead letter is logged when it is stored.
fn log_error(context: &JobContext, error: &JobError, outcome: JobOutcome) {
    let job = context.id();
    let name = context.name();
    let attempt = context.attempt();
    let kind = error.kind();
    let error = without_reply(error.message());

    match kind {
        JobErrorKind::Discard => {
            tracing::info!(%job, name, attempt, reason = %error, "job discarded by its handler");
        }
        JobErrorKind::Snooze(delay) => tracing::debug!(%job, name, ?delay, "job snoozed"),
        _ if !matches!(outcome, JobOutcome::Dead(_)) && !context.is_failure_logged() => {
            let queue = context.queue();
            let error = shortened(error.into());
            tracing::warn!(%job, name, queue, attempt, error, %outcome, "job failed");
        }
        _ => tracing::debug!(%job, name, attempt, %error, "job failed"),
    }
}
