//! One run of a forwarded job, which may wait for a callback.
//!
//! Each request has a random id. After a 202, the step `request N` stores it, and the job waits for
//! the signal with that id, which the callback sends. If that reports an error or times out, the
//! step `failure N` closes the round, and the next attempt makes request N + 1. So a result reaches
//! only the attempt that asked for it, also after a dead letter is requeued. A job whose endpoint
//! never answers 202 stores nothing.

use std::{future::ready, time::Duration};

use goqueue_core::{
    Error, JobContext, JobError, JobId, JobResult, Queue,
    remote::{Place, Places, Ticket},
};
use tokio::time::sleep;

use super::{
    callback, endpoint::Target, gate::Away, outcome::Outcome, reply::Success, request::send,
};

/// When a job runs again that could not reach the state store.
const AFTER_ERROR: Duration = Duration::from_secs(5);
/// How long a request that is not answered yet keeps its place if its worker is lost.
const PLACE_LEASE: Duration = Duration::from_secs(30);

pub(super) async fn run(target: &Target, cx: &JobContext) -> JobResult {
    cx.defer_timeout();

    let queue = cx.queue_handle();
    let public_url = match &target.public_url {
        None => Err("`public_url` is not set"),
        _ if queue.state_store().is_none() => Err("the backend needs `state.url` for that"),
        _ if !queue.capabilities().release_without_attempt => Err("FIFO queues have no waits"),
        Some(url) => Ok(url),
    };

    let result = match public_url {
        Ok(url) => run_with_callback(target, cx, url).await,
        Err(why) => {
            admit(target, cx).await?;
            send(target, cx, None)
                .await
                .and_then(|success| match success {
                    Success::Done => Ok(()),
                    Success::Accepted => Err(JobError::permanent(format!(
                        "endpoint answered 202, but the job has no callback: {why}"
                    ))),
                })
        }
    };

    result.map_err(postpone)
}

async fn admit(target: &Target, cx: &JobContext) -> JobResult {
    if cx.is_in_place() {
        return Err(cx.put_back(Duration::ZERO));
    }
    let admitted = target.gate.admit().await;
    admitted.map_err(|least| cx.leave_for_endpoint(least))
}

async fn run_with_callback(target: &Target, cx: &JobContext, public_url: &str) -> JobResult {
    let mut round = 0_u32;
    loop {
        round += 1;
        let step = format!("request {round}");
        let mut new = JobId::new();

        let is_stored = cx.is_step_stored(&step).await?;
        if !is_stored && let Some(lost) = cx.lost_request(&step).await? {
            new = lost;
        } else if !is_stored {
            admit(target, cx).await?;
            let offered = match &target.places {
                None => offer(target, cx, (public_url, &step, new), None).await,
                // Boxed, so that it does not enlarge the future of every job.
                Some(places) => {
                    Box::pin(offer_at(places, target, cx, (public_url, &step, new))).await
                }
            };
            if let Success::Done = offered? {
                return Ok(());
            }
        }
        let request = cx.step(step, || ready(Ok::<_, JobError>(new))).await?;

        let step = format!("failure {round}");
        if !cx.is_step_stored(&step).await? {
            let outcome = Box::pin(wait(target, cx, request)).await?;
            Box::pin(cx.release_result(request)).await;

            // Only a run with a lease can count an attempt.
            if cx.is_in_place() && outcome.may_retry() && !cx.is_last_attempt() {
                return Err(cx.put_back(Duration::ZERO));
            }

            let Err(error) = outcome.into_result(cx) else {
                return Ok(());
            };
            cx.step(step, || ready(Ok::<_, JobError>(()))).await?;
            return Err(error);
        }
    }
}

async fn offer(
    target: &Target,
    cx: &JobContext,
    (public_url, step, request): (&str, &str, JobId),
    place: Option<Place>,
) -> Result<Success, JobError> {
    let ticket = cx.ticket((step, request), target.callback_timeout, place);
    let token = target.tokens.issue(cx.queue_handle(), request, &ticket);
    let url = format!("{public_url}{}{}", callback::PATH, token.await?);
    send(target, cx, Some(&url)).await
}

/// Frees a place unless the endpoint has accepted the job, also if the run is dropped.
struct Held(Option<(Queue, Place, JobId)>);

impl Drop for Held {
    fn drop(&mut self) {
        if let (Some((queue, place, request)), Ok(runtime)) =
            (self.0.take(), tokio::runtime::Handle::try_current())
        {
            runtime.spawn(async move { place.free(&queue, request).await });
        }
    }
}

/// Like [`offer`], with one of the endpoint's places.
async fn offer_at(
    places: &Places,
    target: &Target,
    cx: &JobContext,
    (public_url, step, request): (&str, &str, JobId),
) -> Result<Success, JobError> {
    let queue = cx.queue_handle();
    let Some(place) = places.take(queue, request, PLACE_LEASE).await? else {
        target.gate.leave(Away::Full, None);
        return Err(cx.leave_for_endpoint(Duration::ZERO));
    };

    let mut held = Held(Some((queue.clone(), place.clone(), request)));
    let renew = async {
        loop {
            sleep(PLACE_LEASE / 3).await;
            // An error is ignored, since the next renewal still comes before the lease ends.
            let _ = place.keep(queue, request, PLACE_LEASE).await;
        }
    };
    let offered = tokio::select! {
        offered = offer(target, cx, (public_url, step, request), Some(place.clone())) => offered,
        never = renew => never,
    };

    match offered {
        Ok(Success::Accepted) => {
            held.0 = None;
            if let Err(error) = place.keep(queue, request, target.callback_timeout).await {
                tracing::warn!(%error, job = %cx.id(), "failed to keep the place of an accepted job; the endpoint may get one more");
            }
        }
        _ => {
            place.free(queue, request).await;
            held.0 = None;
        }
    }

    offered
}

async fn wait(target: &Target, cx: &JobContext, request: JobId) -> Result<Outcome, JobError> {
    let key = Ticket::signal(request);
    if let Some(outcome) = cx.wait_for(&key, target.callback_timeout).await? {
        return Ok(outcome);
    }
    if let Some(left) = cx.time_for(request).await? {
        return Err(cx.put_back(left));
    }

    let timeout = humantime::format_duration(target.callback_timeout);
    let failure = Outcome::failure(match cx.refusal_for(request).await? {
        Some(why) => format!("no valid callback from the endpoint within {timeout}: {why}"),
        None => format!("no callback from the endpoint within {timeout}"),
    });

    // The first value of a signal wins: either later callbacks are refused, or one has been
    // accepted and counts.
    Ticket::send(cx.queue_handle(), request, &failure).await?;
    // The job reads its result even if this failure was the first value, since an earlier run may
    // have taken a result that has expired by now.
    Ok(cx.wait_for(&key, Duration::ZERO).await?.unwrap_or(failure))
}

/// Turns a transient error into a snooze, since an unavailable state store is not the job's fault.
fn postpone(error: JobError) -> JobError {
    match error.downcast_ref::<Error>() {
        Some(cause) if cause.is_transient() => JobError::snooze(AFTER_ERROR),
        _ => error,
    }
}
