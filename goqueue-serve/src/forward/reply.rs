//! Turns the reply of an endpoint into the result of a run.

use std::time::Duration;

use goqueue_core::{JobContext, JobError, state::MAX_OUTPUT, system};
use http::{HeaderMap, Response, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::value::RawValue;
use tokio::time::timeout;

/// How much of a failure's body goes into the error, and how long it may take to arrive.
const EXCERPT: usize = 1024;
const EXCERPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The body of a 202 is only read so that its connection can be used again.
const ACCEPTED_TIMEOUT: Duration = Duration::from_millis(50);
/// The bounds of a snooze. Without the lower bound, `Retry-After: 0` would keep a worker and the
/// endpoint busy.
const SHORTEST_SNOOZE: Duration = Duration::from_secs(1);
const LONGEST_SNOOZE: Duration = Duration::from_secs(24 * 3600);

pub(super) enum Success {
    /// The job has ended, and its output is set.
    Done,
    /// The result follows by a callback.
    Accepted,
}

/// What a reply says.
pub(super) enum Reply {
    /// It comes from the handler, and is about this job.
    Of(Result<Success, JobError>),
    /// The endpoint wants no job for this long.
    Rest(Duration),
    /// A proxy may have answered in place of the handler. Has the error.
    Doubtful(String),
}

/// Interprets the reply of an endpoint. Also returns whether the body was read to its end.
pub(super) async fn read(reply: Response<Incoming>, cx: &JobContext) -> (Reply, bool) {
    let (head, mut body) = reply.into_parts();
    let status = head.status;
    let mut bytes = Vec::new();

    if status.is_success() && status != StatusCode::ACCEPTED {
        let read = read_beyond(MAX_OUTPUT, &mut body, &mut bytes).await;
        let is_whole = read.is_ok() && bytes.len() <= MAX_OUTPUT;
        let output = read.map_err(|error| {
            let error = JobError::from(error);
            format!("failed to read the reply of the endpoint: {error}").into()
        });

        let done = match output.and_then(|()| set_output(cx, &head.headers, &bytes)) {
            Err(error) if cx.needs_output() => Err(error),
            _ => Ok(Success::Done),
        };
        return (Reply::Of(done), is_whole);
    }

    let patience = match status {
        StatusCode::ACCEPTED => ACCEPTED_TIMEOUT,
        _ => EXCERPT_TIMEOUT,
    };
    // More than the excerpt is read, to find the last line of a traceback.
    let read = timeout(patience, read_beyond(MAX_OUTPUT, &mut body, &mut bytes)).await;
    let is_whole = matches!(read, Ok(Ok(()))) && bytes.len() <= MAX_OUTPUT;

    let kept = if is_whole { MAX_OUTPUT } else { EXCERPT };
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(kept)]);
    let excerpt = goqueue_core::worker::shortened_to(text.into(), EXCERPT);
    let error = || failure(status, excerpt.trim());

    let reply = match (status, retry_after(&head.headers)) {
        (StatusCode::ACCEPTED, _) => Reply::Of(Ok(Success::Accepted)),
        (StatusCode::TOO_MANY_REQUESTS, Some(delay)) => {
            cx.note_refusal("its endpoint answers 429 Too Many Requests");
            Reply::Of(Err(snooze(cx, delay)))
        }
        (StatusCode::SERVICE_UNAVAILABLE, Some(delay)) => Reply::Rest(delay),
        (StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_GATEWAY, _) => Reply::Doubtful(error()),
        (StatusCode::UNPROCESSABLE_ENTITY, _) if !is_of_fastapi(&excerpt) => {
            Reply::Of(Err(JobError::permanent(error())))
        }
        _ => Reply::Of(Err(error().into())),
    };

    (reply, is_whole)
}

pub(super) fn snooze(cx: &JobContext, delay: Duration) -> JobError {
    let longest = cx.queue_handle().capabilities().delay.max;
    JobError::snooze(delay.min(longest.unwrap_or(delay)))
}

/// Returns whether this is how FastAPI refuses a body that its model does not fit. No handler has
/// decided that, and after a deploy the job may fit.
fn is_of_fastapi(body: &str) -> bool {
    body.starts_with(r#"{"detail":[{"#) && body.contains(r#""loc":["#)
}

/// Reads to the end, or until there is one byte more than `limit`.
async fn read_beyond(limit: usize, body: &mut Incoming, bytes: &mut Vec<u8>) -> hyper::Result<()> {
    while bytes.len() <= limit
        && let Some(frame) = body.frame().await
    {
        if let Some(data) = frame?.data_ref() {
            bytes.extend_from_slice(&data[..data.len().min(limit + 1 - bytes.len())]);
        }
    }
    Ok(())
}

/// Sets the body as the job's output. Its errors are permanent, since the endpoint has done the
/// work.
fn set_output(cx: &JobContext, headers: &HeaderMap, body: &[u8]) -> Result<(), JobError> {
    if body.len() > MAX_OUTPUT {
        let error = format!("reply of the endpoint is too large: limit is {MAX_OUTPUT} bytes");
        return Err(JobError::permanent(error));
    }

    let text = str::from_utf8(body)
        .map_err(|_| JobError::permanent("reply of the endpoint is not UTF-8"))?;
    if text.is_empty() {
        return Ok(());
    }

    match (is_json(headers), serde_json::from_str::<&RawValue>(text)) {
        (Some(false), _) | (None, Err(_)) => cx.output(&text),
        (_, Ok(json)) => cx.output(&json),
        (Some(true), Err(error)) => Err(JobError::permanent(format!(
            "reply of the endpoint is not the JSON that its `Content-Type` says: {error}"
        ))),
    }
}

/// Returns whether the type of a body is `application/json`, or one like `application/hal+json`.
/// Returns `None` if the reply names no type, which is the default of Node's own server.
fn is_json(headers: &HeaderMap) -> Option<bool> {
    let value = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    let kind = value.split(';').next()?.trim().to_ascii_lowercase();
    Some(kind == "application/json" || kind.ends_with("+json"))
}

/// `without_reply` recognizes this text, and keeps the body out of logs.
fn failure(status: StatusCode, body: &str) -> String {
    match body {
        _ if status.is_redirection() => {
            format!("endpoint answered {status} (redirects are not followed)")
        }
        "" => format!("endpoint answered {status}"),
        _ => format!("endpoint answered {status}: {}", printable(body)),
    }
}

/// Replaces control characters, which not every backend stores in a text.
pub(super) fn printable(text: &str) -> String {
    text.replace(|one: char| one.is_control() && one != '\n', " ")
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    let delay = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let time = httpdate::parse_http_date(text).ok()?;
            time.duration_since(system::now()).unwrap_or_default()
        }
    };
    Some(delay.clamp(SHORTEST_SNOOZE, LONGEST_SNOOZE))
}
