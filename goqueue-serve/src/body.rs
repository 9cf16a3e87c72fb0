//! Reads the body of a request, within limits of size, time and nesting.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::StatusCode;
use http_body::Body as _;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::Deserialize;
use tokio::time::timeout;

use crate::problem::Problem;

/// The time in which a client has to send a body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The deepest nesting of arrays and objects. Handlers in Rust cannot read more than 128 levels.
const DEEPEST: usize = 100;

/// Reads at most `limit` bytes. A body that announces more is refused unread.
pub(crate) async fn read(body: Body, limit: usize) -> Result<Bytes, Problem> {
    let too_large = || {
        let detail = format!("expected a body of at most {limit} bytes");
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
    };
    if body.size_hint().lower() > limit as u64 {
        return Err(too_large());
    }
    match timeout(READ_TIMEOUT, Limited::new(body, limit).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
        Ok(Err(error)) => Err(Problem::bad_request(format!(
            "failed to read the body: {error}"
        ))),
        Err(_) => Err(Problem::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("expected the body within {READ_TIMEOUT:?}"),
        )),
    }
}

/// Parses JSON. Unlike serde_json alone, it also limits the nesting inside a `RawValue`.
pub(crate) fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Problem> {
    if is_too_deep(json) {
        let detail = format!("expected JSON with at most {DEEPEST} levels of nesting");
        return Err(Problem::bad_request(detail));
    }
    serde_json::from_slice(json)
        .map_err(|error| Problem::bad_request(format!("invalid body: {error}")))
}

fn is_too_deep(json: &[u8]) -> bool {
    let (mut depth, mut is_quoted, mut is_escaped) = (0_usize, false, false);
    json.iter().any(|byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_quoted,
            b'"' => is_quoted = !is_quoted,
            b'[' | b'{' if !is_quoted => depth += 1,
            b']' | b'}' if !is_quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth > DEEPEST
    })
}
