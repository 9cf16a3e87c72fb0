//! Calls an `Api` without a network, and compares each reply with its description.

use std::{sync::Arc, time::Duration};

use axum::{body::Body, response::Response};
use goqueue_conformance::wrap::{FaultControl, FaultyDriver};
use goqueue_core::{Handler, Job, JobContext, JobError, JobResult, Queue, Worker};
use goqueue_memory::MemoryDriver;
use goqueue_serve::Api;
use http::Request;
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};
use tokio::time::sleep;
use tower::ServiceExt;

use super::description::compare;

pub(super) const JOBS: &str = "POST /v1/queues/default/jobs";
pub(super) const NO_ID: &str = "0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e";

/// Works for three seconds and returns its payload, unless that asks for something else.
#[derive(Serialize, Deserialize)]
pub(super) struct Echo(Box<RawValue>);

impl Job for Echo {
    const NAME: &'static str = "echo";
}

impl Handler for Echo {
    async fn handle(self, cx: JobContext) -> JobResult {
        match self.0.get() {
            r#""fail""# => Err(JobError::permanent("asked to fail")),
            r#""retry""# => Err(std::io::Error::other("asked to retry").into()),
            r#""split""# => {
                let part = RawValue::from_string(r#""fail""#.into())?;
                cx.batch()?.enqueue(Echo(part)).await?;
                Ok(())
            }
            r#""wait""# => {
                let answer: Option<u64> = cx.wait_for("a/b", Duration::from_secs(3_600)).await?;
                cx.output(&answer)
            }
            r#""receive""# => {
                let next = || cx.receive::<Option<u64>>("a/b", Duration::from_secs(3_600));
                cx.output(&[next().await?, next().await?])
            }
            _ => {
                cx.progress(1, 2, "half");
                sleep(Duration::from_secs(3)).await;
                cx.output(&self.0)
            }
        }
    }
}

pub(super) async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

pub(super) async fn text(reply: Response) -> String {
    let body = reply.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(body.into()).unwrap()
}

pub(super) struct Client {
    pub(super) api: Api,
    pub(super) queue: Queue,
    pub(super) faults: FaultControl,
    pub(super) headers: Vec<(&'static str, String)>,
}

impl Client {
    pub(super) fn new() -> Self {
        Self::of(Api::unguarded)
    }

    pub(super) fn of(api: impl FnOnce(&Queue) -> Api) -> Self {
        let driver = FaultyDriver::new(Arc::new(MemoryDriver::new()));
        let (faults, queue) = (driver.faults(), Queue::new(driver));
        Self {
            api: api(&queue),
            queue,
            faults,
            headers: vec![("host", "localhost".into())],
        }
    }

    pub(super) fn header(&mut self, name: &'static str, value: &str) {
        self.headers.retain(|(known, _)| *known != name);
        self.headers.push((name, value.into()));
    }

    pub(super) fn start_worker(&self) {
        let worker = Worker::builder(&self.queue)
            .only_registered()
            .register::<Echo>();
        tokio::spawn(worker.build().unwrap().run());
    }

    /// Sends a request such as `GET /v1/queues`.
    pub(super) async fn send(&self, line: &str, body: impl Into<Body>) -> Response {
        let (method, uri) = line.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request.body(body.into()).unwrap();
        self.api.clone().oneshot(request).await.unwrap()
    }

    pub(super) async fn description(&self) -> Value {
        let reply = self.send("GET /v1/openapi.json", "").await;
        serde_json::from_str(&text(reply).await).unwrap()
    }

    /// Returns the JSON of a reply that has this status and is as described.
    pub(super) async fn expect(&self, status: u16, line: &str, body: impl ToString) -> Value {
        let reply = self.send(line, body.to_string()).await;
        let (got, kind) = (reply.status(), reply.headers().get("content-type").cloned());
        let text = text(reply).await;
        assert_eq!(got, status, "{line}: {text}");
        let json = serde_json::from_str(&text).unwrap_or_default();
        let kind = kind.as_ref().map(|kind| kind.to_str().unwrap());
        compare(&self.description().await, line, status, kind, &json);
        json
    }

    pub(super) async fn get(&self, path: &str) -> Value {
        self.expect(200, &format!("GET {path}"), "").await
    }

    /// Checks that a request is refused with this status and text.
    pub(super) async fn refused(&self, status: u16, line: &str, body: impl ToString, text: &str) {
        let problem = self.expect(status, line, body).await;
        assert!(
            problem["detail"].as_str().unwrap().contains(text),
            "{line}: {problem}"
        );
    }

    /// Enqueues a tracked job, and returns its path.
    pub(super) async fn echo(&self, payload: Value) -> String {
        let job = json!({ "name": "echo", "payload": payload, "tracked_ms": 3_600_000 });
        let id = self.expect(201, JOBS, job).await["id"].take();
        format!("/v1/queues/default/jobs/{}", id.as_str().unwrap())
    }

    pub(super) async fn ready(&self) -> Value {
        self.get("/v1/queues/default").await["ready"].take()
    }
}
