//! Reads the body of a request, within limits of size, time and nesting.

use std::time::Duration;

use axum::body::Body;
use http::StatusCode;
use http_body::Body as _;
use http_body_util::BodyExt;
use serde::Deserialize;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

use crate::problem::Problem;

/// The time in which a client has to send a body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The deepest nesting of arrays and objects. Handlers in Rust cannot read more than 128 levels.
const DEEPEST: usize = 100;
const LONGEST_DETAIL: usize = 1_000;
/// The size up to which a body needs no permits from `LARGE`.
const SMALL: usize = 64 * 1024;
/// The total size of the large bodies that the process holds at once. A body above this size takes
/// all permits.
const ROOM: usize = 16 << 20;

static LARGE: Semaphore = Semaphore::const_new(ROOM);

/// A body, with the permits that it holds for its size.
#[derive(Default)]
pub(crate) struct Content {
    bytes: Vec<u8>,
    room: Option<SemaphorePermit<'static>>,
}

impl std::ops::Deref for Content {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

pub(crate) fn too_large(limit: usize) -> Problem {
    let detail = format!("expected a body of at most {limit} bytes");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
}

/// Reads at most `limit` bytes. A body that announces more is refused unread.
pub(crate) async fn read(body: Body, limit: usize) -> Result<Content, Problem> {
    if body.size_hint().lower() > limit as u64 {
        return Err(too_large(limit));
    }

    let content = read_start(body, limit).await?;
    (content.len() <= limit)
        .then_some(content)
        .ok_or_else(|| too_large(limit))
}

/// Reads to the end, or until there is one byte more than `limit`.
pub(crate) async fn read_start(mut body: Body, limit: usize) -> Result<Content, Problem> {
    let announced = body
        .size_hint()
        .exact()
        .and_then(|size| usize::try_from(size).ok());
    let most = limit.saturating_add(1);

    let mut content = Content::default();
    let mut is_waiting = false;
    let read = async {
        while content.len() < most
            && let Some(frame) = body.frame().await
        {
            let data = frame?.into_data().unwrap_or_default();
            if content.room.is_none() && content.len() + data.len() > SMALL {
                let size = announced.unwrap_or(most).min(most);
                is_waiting = true;
                content.room = LARGE.acquire_many(size.min(ROOM) as u32).await.ok();
                is_waiting = false;
                content
                    .bytes
                    .reserve_exact(announced.map_or(0, |_| size.saturating_sub(content.len())));
            }

            let taken = data.len().min(most - content.len());
            content.bytes.extend_from_slice(&data[..taken]);
        }
        Ok::<_, axum::Error>(())
    };

    match timeout(READ_TIMEOUT, read).await {
        Ok(Ok(())) => Ok(content),
        Ok(Err(error)) => Err(Problem::bad_request(format!(
            "failed to read the body: {error}"
        ))),
        Err(_) if is_waiting => Err(Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "too many large requests at once",
        )),
        Err(_) => Err(Problem::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("expected the body within {READ_TIMEOUT:?}"),
        )),
    }
}

/// Parses JSON, and names the field of an error. Unlike serde_json alone, it also limits the
/// nesting inside a `RawValue`.
pub(crate) fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Problem> {
    if is_too_deep(json) {
        let detail = format!("expected JSON with at most {DEEPEST} levels of nesting");
        return Err(Problem::bad_request(detail));
    }

    serde_json::from_slice(json).map_err(|error| {
        // Tracking the path of the field takes time, so that is done in a second pass, only after
        // an error.
        let again = &mut serde_json::Deserializer::from_slice(json);
        let path = serde_path_to_error::deserialize::<_, T>(again).err();
        let path = path.filter(|again| again.path().iter().len() > 0);
        let field = path.map_or(String::new(), |again| format!(" at `{}`", again.path()));

        // The error may quote a text of any length.
        let mut detail = format!("invalid body{field}: {error}");
        if detail.len() > LONGEST_DETAIL {
            detail.truncate(detail.floor_char_boundary(LONGEST_DETAIL));
            detail.push('…');
        }
        Problem::bad_request(detail)
    })
}

fn is_too_deep(json: &[u8]) -> bool {
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut is_escaped = false;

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
