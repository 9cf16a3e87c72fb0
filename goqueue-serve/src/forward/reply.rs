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
/// The bounds of a snooze. Without the first, `Retry-After: 0` would keep a worker and the endpoint busy.
const SHORTEST_SNOOZE: Duration = Duration::from_secs(1);
const LONGEST_SNOOZE: Duration = Duration::from_secs(24 * 3600);

pub(super) enum Success {
    /// The job has ended, and its output is set.
    Done,
    /// The result follows by a callback.
    Accepted,
}

pub(super) async fn read(reply: Response<Incoming>, cx: &JobContext) -> Result<Success, JobError> {
    let (head, mut body) = reply.into_parts();
    let (status, mut bytes) = (head.status, Vec::new());
    match (status, retry_after(&head.headers)) {
        (StatusCode::OK | StatusCode::NO_CONTENT, _) => {
            let read = read_beyond(MAX_OUTPUT, &mut body, &mut bytes).await;
            read.map_err(|error| {
                format!(
                    "failed to read the reply of the endpoint: {}",
                    JobError::from(error)
                )
            })?;
            set_output(cx, &bytes).map(|()| Success::Done)
        }
        (StatusCode::ACCEPTED, _) => Ok(Success::Accepted),
        (StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE, Some(delay)) => {
            let longest = cx.queue_handle().capabilities().delay.max;
            Err(JobError::snooze(delay.min(longest.unwrap_or(delay))))
        }
        _ => {
            let _ = timeout(EXCERPT_TIMEOUT, read_beyond(EXCERPT, &mut body, &mut bytes)).await;
            Err(failure(status, &bytes[..bytes.len().min(EXCERPT)]))
        }
    }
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

/// These errors are permanent, since the endpoint has done the work.
fn set_output(cx: &JobContext, body: &[u8]) -> Result<(), JobError> {
    if body.len() > MAX_OUTPUT {
        let error = format!("reply of the endpoint is too large: limit is {MAX_OUTPUT} bytes");
        return Err(JobError::permanent(error));
    }
    let text = str::from_utf8(body)
        .map_err(|_| JobError::permanent("reply of the endpoint is not UTF-8"))?;
    if text.is_empty() {
        return Ok(());
    }
    match serde_json::from_str::<&RawValue>(text) {
        Ok(json) => cx.output(&json),
        Err(_) => cx.output(&text),
    }
}

fn failure(status: StatusCode, body: &[u8]) -> JobError {
    let mut error = format!("endpoint answered {status}");
    let text = String::from_utf8_lossy(body);
    if status.is_redirection() {
        error.push_str(" (redirects are not followed)");
    } else if !text.trim().is_empty() {
        error = format!("{error}: {}", printable(text.trim()));
    }
    match status {
        StatusCode::UNPROCESSABLE_ENTITY => JobError::permanent(error),
        _ => error.into(),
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
