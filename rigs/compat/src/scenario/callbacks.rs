//! Forwarded jobs whose endpoint has answered 202. The writer sends the callback of one, and the
//! reader that of the other.

use axum::{
    Router,
    http::{Request, StatusCode},
};
use goqueue::{
    Worker, WorkerBuilder,
    serve::{Callbacks, Endpoint, Forward},
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::mpsc};
use tower::ServiceExt;

use super::{
    Result,
    suspended::{Side, WEEKS},
};

const JOB: &str = "compat.forwarded";

#[derive(Deserialize)]
pub(super) struct Forwarded {
    /// Who sends the callback.
    payload: String,
    pub(super) callback: String,
}

/// Starts an endpoint that always gives this answer. Returns it, and the bodies of its requests.
pub(super) async fn endpoint(
    answer: StatusCode,
) -> Result<(Endpoint, mpsc::UnboundedReceiver<String>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let (sender, requests) = mpsc::unbounded_channel();
    let routes = Router::new().fallback(move |body: String| async move {
        let _ = sender.send(body);
        answer
    });
    tokio::spawn(axum::serve(listener, routes).into_future());
    let endpoint = Endpoint::new(&url).public_url(url).callback_timeout(WEEKS);
    Ok((endpoint, requests))
}

/// The same with a worker for the endpoint.
async fn forward(
    side: &Side,
    answer: StatusCode,
) -> Result<(WorkerBuilder, mpsc::UnboundedReceiver<String>)> {
    let (endpoint, requests) = endpoint(answer).await?;
    let worker = Worker::builder(&side.queue).queue(side.name("forwarded"), 1);
    Ok((worker.forward(JOB, endpoint), requests))
}

/// Calls the service without a network, so only the path of the URL matters.
pub(super) async fn post(side: &Side, url: &str, body: Value) -> Result<StatusCode> {
    let request = Request::post(url).body(body.to_string())?;
    let routes = Router::from(Callbacks::new(&side.queue));
    Ok(routes.oneshot(request).await?.status())
}

async fn call_back(side: &Side, url: &str, output: &str) -> Result<StatusCode> {
    post(side, url, json!({ "output": output })).await
}

pub(super) async fn write(side: &Side) -> Result {
    if !side.has_waits() {
        return Ok(());
    }
    let (name, mut jobs) = (side.name("forwarded"), Vec::new());
    for sender in ["writer", "reader"] {
        let job = side.queue.enqueue_raw(JOB, json!(sender).to_string());
        jobs.push(job.queue(&name).tag(&name).await?.id());
    }
    let (worker, mut requests) = forward(side, StatusCode::ACCEPTED).await?;
    side.start(worker, &jobs).await?;
    for _ in jobs {
        let Forwarded { payload, callback } = serde_json::from_str(&requests.try_recv()?)?;
        if payload == "writer" {
            assert_eq!(call_back(side, &callback, "early").await?, 202);
        } else {
            side.leave_note("callback", callback).await?;
        }
    }
    Ok(())
}

pub(super) async fn read(side: &Side) -> Result {
    if !side.has_waits() {
        return Ok(());
    }
    let (name, url) = (side.name("forwarded"), side.note("callback").await?);
    assert_eq!(call_back(side, &url, "late").await?, 202);
    assert_eq!(call_back(side, &url, "again").await?, 410);
    let (worker, requests) = forward(side, StatusCode::UNPROCESSABLE_ENTITY).await?;
    side.finish(worker, &name, 2).await?;
    assert!(requests.is_empty(), "a job was forwarded again");
    let results = side.results(&name).await?;
    assert_eq!([&results["writer"], &results["reader"]], ["early", "late"]);
    Ok(())
}
