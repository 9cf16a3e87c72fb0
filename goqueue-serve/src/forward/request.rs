//! Posts one job.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use goqueue_core::{JobContext, JobError, job::Headers, system};
use goqueue_middleware::trace::outgoing_context;
use http::{HeaderValue, Request, header};
use http_body_util::Full;
use serde::Serialize;
use serde_json::value::RawValue;

use super::{
    endpoint::Target,
    reply::{self, Success},
    signature::sign,
};

const USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("goqueue/", env!("CARGO_PKG_VERSION")));
const JSON: HeaderValue = HeaderValue::from_static("application/json");

#[derive(Serialize)]
struct Body<'a> {
    id: &'a str,
    name: &'a str,
    queue: &'a str,
    attempt: u32,
    payload: &'a RawValue,
    headers: &'a Headers,
    callback: Option<&'a str>,
}

pub(super) async fn send(
    target: &Target,
    cx: &JobContext,
    callback: Option<&str>,
) -> Result<Success, JobError> {
    let reply = target.client.send(build(target, cx, callback)?).await;
    let reply = reply.map_err(|error| {
        // Its own text is only "client error".
        let error = JobError::from(error);
        let cause = error.message().split_once(": ").map(|(_, cause)| cause);
        format!(
            "no reply from the endpoint: {}",
            cause.unwrap_or(error.message())
        )
    })?;
    reply::read(reply, cx).await
}

fn build(
    target: &Target,
    cx: &JobContext,
    callback: Option<&str>,
) -> Result<Request<Full<Bytes>>, JobError> {
    let id = cx.id().to_string();
    let mut body = Vec::with_capacity(cx.payload().get().len() + 512);
    let job = Body {
        id: &id,
        name: cx.name(),
        queue: cx.queue(),
        attempt: cx.attempt(),
        payload: cx.payload(),
        headers: cx.headers(),
        callback,
    };
    serde_json::to_writer(&mut body, &job)?;
    let timestamp = system::now()
        .duration_since(UNIX_EPOCH)?
        .as_secs()
        .to_string();
    let mut request = Request::post(target.uri.clone())
        .header(header::CONTENT_TYPE, JSON)
        .header(header::USER_AGENT, USER_AGENT)
        .header("webhook-id", &id)
        .header("webhook-timestamp", &timestamp);
    if !target.secrets.is_empty() {
        let signature = sign(&target.secrets, &id, &timestamp, &body);
        request = request.header("webhook-signature", signature);
    }
    for (name, value) in outgoing_context(cx.headers()) {
        // A broken trace must not fail the job.
        if let Ok(value) = HeaderValue::try_from(value) {
            request = request.header(name, value);
        }
    }
    Ok(request.body(Full::from(body))?)
}
