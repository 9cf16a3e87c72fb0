//! One run of a forwarded job, which may wait for a callback.
//!
//! Each request has a random id. After a 202, the step `request N` stores it, and the job waits for the signal with that id,
//! which the callback sends. If that reports an error or times out, the step `failure N` closes the round, and the next
//! attempt makes request N + 1. So a result reaches only the attempt that asked for it, also after a dead letter is requeued. A
//! job whose endpoint never answers 202 stores nothing.

use std::{future::ready, time::Duration};

use goqueue_core::{Error, JobContext, JobError, JobId, JobResult};

use super::{
    callback::{self, Outcome},
    endpoint::Target,
    reply::Success,
    request::send,
};

/// When a job runs again that could not reach the state store.
const AFTER_ERROR: Duration = Duration::from_secs(5);

pub(super) async fn run(target: &Target, cx: &JobContext) -> JobResult {
    let queue = cx.queue_handle();
    let public_url = match &target.public_url {
        None => Err("`public_url` is not set"),
        _ if queue.state_store().is_none() => Err("the backend needs `state.url` for that"),
        _ if !queue.capabilities().release_without_attempt => Err("FIFO queues have no waits"),
        Some(url) => Ok(url),
    };
    match public_url {
        Ok(url) => run_with_callback(target, cx, url).await.map_err(postpone),
        Err(why) => match send(target, cx, None).await? {
            Success::Done => Ok(()),
            Success::Accepted => Err(JobError::permanent(format!(
                "endpoint answered 202, but the job has no callback: {why}"
            ))),
        },
    }
}

async fn run_with_callback(target: &Target, cx: &JobContext, public_url: &str) -> JobResult {
    let mut round = 0_u32;
    loop {
        round += 1;
        let (step, new) = (format!("request {round}"), JobId::new().to_string());
        if !cx.has_step(&step).await? {
            let token = target.tokens.issue(cx.queue_handle(), &new).await?;
            let url = format!("{public_url}{}{token}", callback::PATH);
            if let Success::Done = send(target, cx, Some(&url)).await? {
                return Ok(());
            }
        }
        let request = cx.step(step, || ready(Ok::<_, JobError>(new))).await?;
        let step = format!("failure {round}");
        if !cx.has_step(&step).await? {
            // Boxed, so that it does not enlarge the future of every job.
            let result = Box::pin(wait(target, cx, &request)).await?.into_result(cx);
            let Err(error) = result else { return Ok(()) };
            cx.step(step, || ready(Ok::<_, JobError>(()))).await?;
            return Err(error);
        }
    }
}

async fn wait(target: &Target, cx: &JobContext, request: &str) -> Result<Outcome, JobError> {
    let key = callback::signal_key(request);
    if let Some(outcome) = cx.wait_for(&key, target.callback_timeout).await? {
        return Ok(outcome);
    }
    let timeout = humantime::format_duration(target.callback_timeout);
    let failure = Outcome::failure(format!("no callback from the endpoint within {timeout}"));
    // The first value of a signal wins: either later callbacks are refused, or one has just been accepted and counts.
    if callback::send(cx.queue_handle(), request, &failure).await? {
        return Ok(failure);
    }
    Ok(cx.wait_for(&key, Duration::ZERO).await?.unwrap_or(failure))
}

/// A state store that is away is no failure of the job.
fn postpone(error: JobError) -> JobError {
    match error.downcast_ref::<Error>() {
        Some(cause) if cause.is_transient() => JobError::snooze(AFTER_ERROR),
        _ => error,
    }
}
