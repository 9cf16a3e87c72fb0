use std::{any::Any, panic::AssertUnwindSafe, pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt;
use tokio::time::{Instant, sleep, timeout};
use tower::Service;

use super::{
    Ready,
    admission::{Admission, WITHOUT_STORE, admit, leave_to_newer},
    decision::{Decision, decide},
    options::after_run,
    suspects::{is_suspect, run_alone},
};
use crate::{
    context::JobContext,
    control::watch::read_again,
    dead_letter::DeadReason,
    job::{
        ENVELOPE_VERSION, Envelope, EnvelopeError, JobError, JobErrorKind, JobResult,
        requirement_in,
    },
    limit::Permit,
    middleware::JobRequest,
    retry::RetryPolicy,
    telemetry::{JobMetrics, JobOutcome},
    worker::{
        CANCEL_GRACE,
        lease::running::{RunningJob, StopReason},
        settle::{Run, submit},
        shared::Shared,
    },
};

/// Runs one job, unless the worker is stopping, and passes its result to the settler. Its slot is
/// freed afterwards.
pub(crate) async fn run(shared: Arc<Shared>, job: Ready) {
    let Ready {
        running,
        slot,
        task: _task,
    } = job;
    running.occupy(slot);
    let _cleanup = Cleanup {
        shared: &shared,
        running: Arc::clone(&running),
    };
    if shared.stop.is_cancelled() {
        let released = Run::new(running, Decision::released(), None);
        shared.settlements.send(released).await;
        return;
    }
    let started = Instant::now();
    let (decision, context) = match Plan::decode(&shared, &running) {
        Ok(plan) => {
            let decision = match admit(&shared, &running, &plan.context).await {
                Admission::Run if is_suspect(&shared, &running) => {
                    // Boxed, so that it does not enlarge the future of every job.
                    let run = Box::pin(run_alone(
                        &shared,
                        &running,
                        run_suspect(&shared, &running, &plan),
                    ));
                    match run.await {
                        Ok(Some(decision)) => decision,
                        Ok(None) => return release(&shared, running, Duration::ZERO).await,
                        Err(error) => {
                            tracing::warn!(%error, job = %running.lease().id, "failed to isolate job");
                            return release(&shared, running, WITHOUT_STORE).await;
                        }
                    }
                }
                Admission::Run => run_decoded(&shared, &running, &plan).await,
                Admission::Never(decision) => decision,
                Admission::Later(delay) => return release(&shared, running, delay).await,
                Admission::InTurn(delay) => {
                    let released = Run::new(running, Decision::released_for(delay), None);
                    return shared.settlements.send(released.keeping_place()).await;
                }
            };
            let decision = after_run(&shared.queue, &plan.context, decision).await;
            (decision, Some(plan.context))
        }
        Err(EnvelopeError::Version(version)) if version > ENVELOPE_VERSION => {
            let requires = format!("envelope version {version}");
            let delay = leave_to_newer(&shared, &running, &requires);
            return release(&shared, running, delay).await;
        }
        Err(error) => {
            // A newer feature may have changed the form of a field.
            if let Some(word) = requirement_in(running.body()) {
                let delay = leave_to_newer(&shared, &running, &word);
                return release(&shared, running, delay).await;
            }
            (
                Decision::dead(DeadReason::Undecodable, error.to_string()),
                None,
            )
        }
    };
    let metrics = (!shared.on_complete.is_empty()).then(|| {
        metrics(
            &shared,
            &running,
            context.as_ref(),
            &decision,
            started.elapsed(),
        )
    });
    let timing = shared.history.measure(context.as_ref(), started);
    submit(&shared, Run::new(running, decision, metrics).timed(timing)).await;
}

async fn release(shared: &Shared, running: Arc<RunningJob>, delay: Duration) {
    let released = Run::new(running, Decision::released_for(delay), None);
    shared.settlements.send(released).await;
}

/// Frees the permit and the slot of a job.
///
/// Also removes the job if dropping its handler panics, which is not caught like other panics. The job
/// is then never settled and runs again after its lease has expired.
struct Cleanup<'a> {
    shared: &'a Shared,
    running: Arc<RunningJob>,
}

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        self.running.permit().inspect(|permit| permit.end());
        if std::thread::panicking() {
            self.shared.running.remove(&self.running);
        }
        self.running.free_slot();
    }
}

/// The settings of a run.
struct Plan {
    context: JobContext,
    retry: RetryPolicy,
    timeout: Option<Duration>,
}

impl Plan {
    fn decode(shared: &Shared, running: &Arc<RunningJob>) -> Result<Self, EnvelopeError> {
        let mut envelope = Envelope::decode(running.body())?;
        if !is_suspect(shared, running) {
            shared.run.registry.add_options(&mut envelope);
        }
        Ok(Self::new(shared, running, envelope))
    }

    fn new(shared: &Shared, running: &Arc<RunningJob>, envelope: Envelope) -> Self {
        let (retry, max_attempts) = shared
            .settings
            .retry_of(envelope.retry, envelope.max_attempts);
        let timeout = envelope.timeout.or(shared.settings.timeout);
        let context = JobContext::new(
            envelope,
            max_attempts,
            Arc::clone(running),
            Arc::clone(&shared.run.state),
            shared.queue.clone(),
        );
        Self {
            context,
            retry,
            timeout,
        }
    }
}

/// Adds the options of the type only now: that may deserialize the payload, which may be what crashes workers.
async fn run_suspect(shared: &Shared, running: &Arc<RunningJob>, plan: &Plan) -> Decision {
    let mut envelope = plan.context.envelope().clone();
    shared.run.registry.add_options(&mut envelope);
    run_decoded(shared, running, &Plan::new(shared, running, envelope)).await
}

async fn run_decoded(shared: &Shared, running: &RunningJob, plan: &Plan) -> Decision {
    let context = &plan.context;
    if !running.permit().is_none_or(Permit::begin) {
        return Decision::released();
    }
    let ending = call(shared, context, running, plan.timeout).await;
    running.permit().inspect(|permit| permit.end());
    if matches!(ending, Some(Err(_))) {
        // A job that was cancelled since the last read is neither retried nor dead-lettered.
        Box::pin(read_again(shared, running)).await;
    }
    match ending {
        None => stopped(running, None),
        Some(answer) => match running.stop_reason() {
            Some(StopReason::LeaseLost) => {
                // A tracked job or a member runs again, since its end is not stored yet.
                if answer.is_ok() && running.tracked().is_none() && running.member().is_none() {
                    shared.running.succeeded_late(running.lease().id);
                }
                stopped(running, answer.err())
            }
            Some(StopReason::Cancelled) if answer.is_err() => stopped(running, answer.err()),
            Some(StopReason::Shutdown) if is_failure(&answer) || is_uncalled(running, &answer) => {
                stopped(running, answer.err())
            }
            Some(StopReason::Cancelled | StopReason::Shutdown) | None => {
                log_error(context, &answer);
                let (run, most) = (running.run_number(), context.max_attempts());
                decide(&answer, context.id(), run, most, &plan.retry)
            }
        },
    }
}

/// Calls the middleware stack with the timeout, and catches panics. Returns `None` if the handler did not
/// stop in time, or the worker was aborted.
async fn call(
    shared: &Shared,
    context: &JobContext,
    running: &RunningJob,
    limit: Option<Duration>,
) -> Option<JobResult> {
    let mut service = shared.run.service.clone();
    let request = JobRequest::new(context.clone());
    // Inside the block, to catch handlers that panic before their first await as well.
    let handler = async move { service.call(request).await };
    let mut guarded = pin!(AssertUnwindSafe(handler).catch_unwind());
    let limited = async move {
        match limit {
            None => answer_of(guarded.await),
            Some(limit) => match timeout(limit, &mut guarded).await {
                Ok(ended) => answer_of(ended),
                // Each call of a bulk handler has the timeout.
                Err(_) if running.is_gathered() => answer_of(guarded.await),
                Err(_) => Err(JobError::from(format!("timed out after {limit:?}"))),
            },
        }
    };
    let overdue = async {
        running.permit().inspect(|permit| permit.started());
        running.token().cancelled().await;
        sleep(CANCEL_GRACE).await;
    };
    tokio::select! {
        biased;
        answer = limited => Some(answer),
        () = overdue => None,
        () = shared.abort.cancelled() => None,
    }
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

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    if let Some(text) = panic.downcast_ref::<&'static str>() {
        text
    } else if let Some(text) = panic.downcast_ref::<String>() {
        text
    } else {
        "(the panic carried no text)"
    }
}

/// Returns whether the job failed and would be retried. After a shutdown, such an error most likely
/// only reports the cancellation.
fn is_failure(answer: &JobResult) -> bool {
    answer
        .as_ref()
        .is_err_and(|error| matches!(error.kind(), JobErrorKind::Retry | JobErrorKind::RetryIn(_)))
}

/// Returns whether the job was gathered for a bulk call that did not take place.
fn is_uncalled(running: &RunningJob, answer: &JobResult) -> bool {
    let kind = answer.as_ref().err().map(JobError::kind);
    running.is_gathered() && kind == Some(JobErrorKind::Snooze(Duration::ZERO))
}

/// Returns the decision for a job that was stopped before it finished.
fn stopped(running: &RunningJob, error: Option<JobError>) -> Decision {
    let mut decision = match running.stop_reason() {
        Some(StopReason::Cancelled) => Decision::cancelled(),
        _ => Decision::released(),
    };
    decision.error = error.map(|error| error.message().into());
    if running.stop_reason() == Some(StopReason::LeaseLost) {
        decision.outcome = JobOutcome::LeaseLost;
    }
    decision
}

/// Logs results other than success.
fn log_error(context: &JobContext, answer: &JobResult) {
    let Err(error) = answer else { return };
    let (job, name, attempt) = (context.id(), context.name(), context.attempt());
    match error.kind() {
        JobErrorKind::Discard => {
            tracing::info!(%job, name, attempt, reason = %error, "job discarded by its handler");
        }
        JobErrorKind::Snooze(delay) => tracing::debug!(%job, name, ?delay, "job snoozed"),
        _ => tracing::debug!(%job, name, attempt, %error, "job failed"),
    }
}

fn metrics(
    shared: &Shared,
    running: &RunningJob,
    context: Option<&JobContext>,
    decision: &Decision,
    duration: Duration,
) -> JobMetrics {
    let waited = context
        .and_then(|context| {
            crate::system::now()
                .duration_since(context.enqueued_at())
                .ok()
        })
        .unwrap_or_default();
    JobMetrics {
        id: running.lease().id,
        name: context.map(|context| context.name().to_owned()),
        has_handler: context.is_some_and(|context| shared.run.has_handler(context.name())),
        queue: running.lease().queue.clone(),
        attempt: running.attempt(),
        outcome: decision.outcome,
        duration,
        wait: waited.saturating_sub(duration),
        error: decision.error.clone(),
    }
}
