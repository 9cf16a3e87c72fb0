//! Posts one job.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use goqueue_core::{
    JobContext, JobError,
    codec::without_reply,
    job::Headers,
    remote::{Family, Part},
    system,
};
use goqueue_middleware::trace::outgoing_context;
use goqueue_report::batch::status_json;
use http::{HeaderValue, Method, Request};
use http_body_util::Full;
use serde::Serialize;
use serde_json::{Value, value::RawValue};
use tokio::time::Instant;
use utoipa::ToSchema;

use super::{
    client::Failure,
    endpoint::Target,
    gate::{Away, TRIAL},
    reply::{self, Reply, Success},
    signature::sign,
};

/// A server that closes a used connection within this time has most likely done so before the
/// request came.
const CROSSED: Duration = Duration::from_secs(1);

/// A job, as its endpoint gets it.
#[derive(Serialize, ToSchema)]
#[schema(as = ForwardedJob)]
pub(crate) struct Forwarded<'a> {
    /// The id of the job, which is the same in every attempt.
    id: &'a str,
    /// The name of the job.
    name: &'a str,
    /// Its queue.
    queue: &'a str,
    /// The number of this delivery, from 1.
    attempt: u32,
    /// The bytes that were enqueued.
    #[schema(value_type = Value)]
    payload: &'a RawValue,
    /// Its headers. The job of a schedule has its time in `goqueue-scheduled-for`, such as
    /// `2027-03-01T00:00:00+09:00`.
    #[schema(value_type = BTreeMap<String, String>)]
    headers: &'a Headers,
    /// Where to post progress and the result after a 202. Null without a public URL or a state
    /// store, and on SQS FIFO queues.
    #[schema(required)]
    callback: Option<&'a str>,
    /// The most attempts that it may have.
    max_attempts: u32,
    /// Whether a failure makes the job a dead letter.
    last_attempt: bool,
    /// When it was enqueued.
    enqueued_at: u64,
    /// How long the endpoint has to answer this request.
    #[schema(required)]
    timeout_ms: Option<u64>,
    /// How long the endpoint has for its next callback, after it has answered 202 or has reported
    /// progress.
    #[schema(required)]
    callback_timeout_ms: Option<u64>,
    /// Its tags.
    #[schema(value_type = Vec<String>)]
    tags: &'a [String],
    /// The batch that the job belongs to, if any.
    #[schema(required)]
    batch: Option<OfBatch>,
    /// The workflow that the job belongs to, if any.
    #[schema(required)]
    workflow: Option<OfWorkflow>,
}

/// The batch of a forwarded job. The job may be one of the batch's callback jobs, such as
/// `on_success`.
#[derive(Serialize, ToSchema)]
#[schema(as = ForwardedBatch)]
struct OfBatch {
    /// The id of the batch.
    id: String,
    /// Its name.
    name: String,
    /// For `on_success`, `on_end` and `on_first_failure`, the state and the counts, as
    /// `GET /v1/batches/{id}` returns them.
    #[schema(value_type = Value)]
    status: Option<Value>,
}

/// The workflow of a forwarded job. The job may be one of the workflow's callback jobs, such as
/// `on_success`.
#[derive(Serialize, ToSchema)]
#[schema(as = ForwardedWorkflow)]
struct OfWorkflow {
    /// The id of the workflow.
    id: String,
    /// Its name.
    name: String,
    /// The workflow's state and counts, for callback jobs only.
    #[schema(value_type = Value)]
    status: Option<Value>,
    /// The name of this job in the workflow. Null for a callback job.
    #[schema(required)]
    job: Option<String>,
    /// The outputs of the earlier jobs, by name. Null for one that has none, or has not succeeded.
    #[schema(value_type = BTreeMap<String, Value>)]
    outputs: BTreeMap<String, Box<RawValue>>,
    /// How many earlier jobs are left out, because the request would be too large.
    omitted_outputs: usize,
}

impl From<Part> for OfBatch {
    fn from(part: Part) -> Self {
        Self {
            id: part.id.to_string(),
            name: part.name,
            status: part.status.as_ref().map(status_json),
        }
    }
}

impl From<Part> for OfWorkflow {
    fn from(part: Part) -> Self {
        Self {
            id: part.id.to_string(),
            name: part.name,
            status: part.status.as_ref().map(status_json),
            job: part.job,
            outputs: part.outputs,
            omitted_outputs: part.omitted,
        }
    }
}

/// A request that has had no reply from the handler.
struct Miss {
    error: String,
    sent_at: Instant,
    kind: MissKind,
}

#[derive(PartialEq)]
enum MissKind {
    /// The connection was closed before the request was written.
    Unsent,
    /// It may have been closed as idle while the request was on its way.
    Crossed,
    Closed,
    ByProxy,
}

pub(super) async fn send(
    target: &Target,
    cx: &JobContext,
    callback: Option<&str>,
) -> Result<Success, JobError> {
    let family = if cx.batch().is_ok() {
        // Boxed, so that it does not enlarge the future of every job.
        Box::pin(cx.family()).await?
    } else {
        Family::default()
    };

    let mut connection = target.client.connection().await.map_err(|error| {
        target.gate.leave(Away::Unreachable(error), None);
        cx.leave_for_endpoint(Duration::ZERO)
    })?;
    let request = build(target, cx, callback, family)?;

    cx.start()?;
    let sent_at = Instant::now();
    let (error, kind) = match connection.send(request).await {
        Ok(reply) => {
            let (reply, is_whole) = reply::read(reply, cx).await;
            connection.has_replied = true;
            if is_whole {
                target.client.put(connection);
            }

            match reply {
                Reply::Of(result) => {
                    target.gate.replied(sent_at);
                    return result;
                }
                Reply::Rest(time) => {
                    target.gate.rest(time);
                    return Err(reply::snooze(cx, time));
                }
                Reply::Doubtful(error) => (error, MissKind::ByProxy),
            }
        }
        Err(Failure::Unsent) => (
            "the endpoint closes new connections".into(),
            MissKind::Unsent,
        ),
        Err(Failure::Sent(error)) => {
            let is_garbled = error.is_parse();
            let error = format!("no reply from the endpoint: {}", JobError::from(error));
            match connection.has_replied && sent_at.elapsed() < CROSSED {
                _ if is_garbled => return Err(error.into()),
                true => (error, MissKind::Crossed),
                false => (error, MissKind::Closed),
            }
        }
    };

    let miss = Miss {
        error,
        sent_at,
        kind,
    };
    Err(Box::pin(judge(target, cx, miss)).await)
}

/// Decides whether a miss costs the job an attempt.
async fn judge(target: &Target, cx: &JobContext, miss: Miss) -> JobError {
    let gate = &target.gate;
    let is_closed = miss.kind != MissKind::ByProxy;
    let probe = || async move {
        if is_closed {
            target.probe().await;
        }
    };
    // The gate logs this error, and puts it into the worker's record, which is not encrypted.
    let error = without_reply(&miss.error);
    let is_down = gate.is_down((cx.id(), miss.sent_at), error, probe).await;

    let is_excused = miss.kind == MissKind::Unsent
        || ((is_down || miss.kind == MissKind::Crossed) && gate.excuse(cx.id()));
    match is_excused {
        // Without a delay, this job would be the next to test the endpoint, although the job may
        // have caused the outage.
        true if is_down => cx.put_back(TRIAL),
        true => cx.put_back(Duration::ZERO),
        false => miss.error.into(),
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn build(
    target: &Target,
    cx: &JobContext,
    callback: Option<&str>,
    family: Family,
) -> Result<Request<Full<Bytes>>, JobError> {
    let id = cx.id().to_string();
    let mut body = Vec::with_capacity(cx.payload().get().len() + 1024);
    let job = Forwarded {
        id: &id,
        name: cx.name(),
        queue: cx.queue(),
        attempt: cx.attempt(),
        payload: cx.payload(),
        headers: cx.headers(),
        callback,
        max_attempts: cx.max_attempts(),
        last_attempt: cx.is_last_attempt(),
        enqueued_at: millis(cx.enqueued_at().duration_since(UNIX_EPOCH)?),
        timeout_ms: cx.timeout().map(millis),
        callback_timeout_ms: callback.map(|_| millis(target.callback_timeout)),
        tags: cx.tags(),
        batch: family.batch.map(Into::into),
        workflow: family.workflow.map(Into::into),
    };
    serde_json::to_writer(&mut body, &job)?;

    let timestamp = system::now()
        .duration_since(UNIX_EPOCH)?
        .as_secs()
        .to_string();
    let mut headers = target.headers.clone();
    if !target.secrets.is_empty() {
        let signature = sign(&target.secrets, &id, &timestamp, &body);
        headers.insert("webhook-signature", signature.try_into()?);
    }
    headers.insert("webhook-id", id.try_into()?);
    headers.insert("webhook-timestamp", timestamp.try_into()?);

    for (name, value) in outgoing_context(cx.headers()) {
        // A broken trace must not fail the job.
        if let (Ok(name), Ok(value)) = (
            http::HeaderName::try_from(name),
            HeaderValue::try_from(value),
        ) {
            headers.insert(name, value);
        }
    }

    let mut request = Request::new(Full::from(body));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = target.path.clone();
    *request.headers_mut() = headers;
    Ok(request)
}
